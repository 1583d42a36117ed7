"""Volumes as folders, with the owners and modes that the kubelet gives them."""

import base64
import os
from pathlib import Path

from support import run

from ..api import SCRATCH, Object, beside, call, items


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


def _files(pod: Object, kind: str, source: Object) -> dict[str, bytes]:
    if kind == "projected":
        parts = [_files(pod, *part) for each in source["sources"] for part in each.items()]
        return {name: data for part in parts for name, data in part.items()}
    if kind == "downwardAPI":
        fields = {item["path"]: item["fieldRef"]["fieldPath"].removeprefix("metadata.") for item in source["items"]}
        return {name: pod["metadata"][field].encode() for name, field in fields.items()}
    if kind == "serviceAccountToken":
        account = beside(pod, "serviceaccounts", pod["spec"]["serviceAccountName"])
        token = call("POST", f"{account}/token", {"spec": {}})["status"]["token"]
        return {source["path"]: token.encode()}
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
        for name, data in _files(pod, kind, volume[kind]).items():
            (path / name).write_bytes(data)
            os.chmod(path / name, volume[kind]["defaultMode"])
    security = pod["spec"]["securityContext"]
    group = security.get("fsGroup")
    if group and (path.stat().st_gid != group or security.get("fsGroupChangePolicy") != "OnRootMismatch"):
        run("chgrp", "-R", str(group), path)
        run("chmod", "-R", rights, path)
        run("chmod", "g+s", path)
    return path
