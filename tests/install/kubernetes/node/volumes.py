"""Volumes as folders, with the owners and modes that the kubelet gives them."""

import base64
import os
from pathlib import Path

from support import run

from ..api import CERTIFICATE, SCRATCH, Object, beside, call, items


def folder(claim: Object) -> Path:
    return SCRATCH / "volumes" / f"pvc-{claim['metadata']['uid']}"


def provision() -> None:
    """Gives each new claim a volume that looks like a new file system."""
    for claim in items("/api/v1/persistentvolumeclaims"):
        path = folder(claim)
        if path.exists():
            continue
        (path / "lost+found").mkdir(0o700, parents=True)
        spec = {
            "capacity": claim["spec"]["resources"]["requests"],
            "accessModes": claim["spec"]["accessModes"],
            "storageClassName": claim["spec"].get("storageClassName", ""),
            "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
            "hostPath": {"path": str(path)},
        }
        call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": path.name}, "spec": spec})


def content(pod: Object, kind: str, name: str) -> dict[str, bytes]:
    """Reads a `secret` or a `configMap`."""
    data = call("GET", beside(pod, kind.lower() + "s", name)).get("data", {})
    return {key: base64.b64decode(text) if kind == "secret" else text.encode() for key, text in data.items()}


def _files(pod: Object, volume: Object, kind: str) -> dict[str, bytes]:
    source = volume[kind]
    if volume["name"].startswith("kube-api-access-"):
        account = beside(pod, "serviceaccounts", pod["spec"]["serviceAccountName"])
        token = call("POST", f"{account}/token", {"spec": {}})["status"]["token"]
        namespace = pod["metadata"]["namespace"]
        return {"token": token.encode(), "ca.crt": CERTIFICATE.read_bytes(), "namespace": namespace.encode()}
    if kind not in ("secret", "configMap"):
        raise LookupError(f"the kubelet's stand-in has no volumes of the kind {kind}")
    data = content(pod, kind, source.get("secretName") or source["name"])
    return {item["path"]: data[item["key"]] for item in source["items"]} if "items" in source else data


def prepare(pod: Object, volume: Object, parent: Path) -> Path:
    """Returns the folder of a pod's volume. Fails while the volume's source is missing."""
    [kind] = volume.keys() - {"name"}
    path: Path = parent / volume["name"]
    path.mkdir(parents=True, exist_ok=True)
    rights = "g+rwX"
    if kind in ("persistentVolumeClaim", "ephemeral"):
        claim = volume[kind].get("claimName", f"{pod['metadata']['name']}-{volume['name']}")
        path = folder(call("GET", beside(pod, "persistentvolumeclaims", claim)))
    elif kind == "emptyDir":
        path.chmod(path.stat().st_mode | 0o777)
    else:
        rights = "g+rX"
        for name, data in _files(pod, volume, kind).items():
            (path / name).write_bytes(data)
            os.chmod(path / name, volume[kind]["defaultMode"])
    security = pod["spec"]["securityContext"]
    group = security.get("fsGroup")
    if group and (path.stat().st_gid != group or security.get("fsGroupChangePolicy") != "OnRootMismatch"):
        run("chgrp", "-R", str(group), path)
        run("chmod", "-R", rights, path)
        run("chmod", "g+s", path)
    return path
