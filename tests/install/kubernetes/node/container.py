"""One run of a container, as its user, in its image and its own namespaces."""

import contextlib
import json
import os
import re
import subprocess
from pathlib import Path

from support import run

from ..api import API_SERVICE, SCRATCH, Object
from . import images, volumes


def pod_folder(pod: Object) -> Path:
    """Returns the folder with a pod's volumes, and with NAME.log and NAME.json for each container."""
    return SCRATCH / "pods" / "{namespace}_{name}_{uid}".format(**pod["metadata"])


def _expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\$|\$\(([^)]+)\)", lambda found: variables.get(found[1], found[0]) if found[1] else "$", text)


def _variables(pod: Object, spec: Object) -> dict[str, str]:
    variables = {"KUBERNETES_SERVICE_HOST": API_SERVICE, "KUBERNETES_SERVICE_PORT": "443"}
    for entry in spec.get("envFrom", []):
        [kind] = entry.keys() - {"prefix"}
        data = volumes.content(pod, kind.removesuffix("Ref"), entry[kind]["name"])
        variables |= {entry.get("prefix", "") + key: value.decode() for key, value in data.items()}
    for entry in spec.get("env", []):
        value = _expand(entry.get("value", ""), variables)
        for kind, source in entry.get("valueFrom", {}).items():
            if kind == "fieldRef":
                part, field = source["fieldPath"].split(".", 1)
                value = pod[part][field]
            else:
                value = volumes.content(pod, kind.removesuffix("KeyRef"), source["name"])[source["key"]].decode()
        variables[entry["name"]] = value
    return variables


def _as_user(security: Object, image: Object) -> list[str]:
    user, group = image["User"].split(":")
    user, group = security.get("runAsUser", user), security.get("runAsGroup", group)
    ids = [f"--reuid={user}", f"--regid={group}", f"--groups={security.get('fsGroup', group)}"]
    return ["/usr/bin/setpriv", *ids, "--no-new-privs", "--inh-caps=-all", "--bounding-set=-all"]


class Container:
    def __init__(self, pod: Object, spec: Object, network: str, folders: dict[str, Path]) -> None:
        folder, image = pod_folder(pod), images.folder(spec["image"])
        config = json.loads((image / "config.json").read_text())["config"]
        security = pod["spec"]["securityContext"] | spec.get("securityContext", {})
        variables = _variables(pod, spec)
        command, arguments = ([_expand(word, variables) for word in spec.get(key, [])] for key in ("command", "args"))
        words = command + arguments if command else config.get("Entrypoint", []) + (arguments or config["Cmd"])
        prefix = [*_as_user(security, config), "/usr/bin/env", "-i", "HOME=/", *config["Env"]]
        prefix += [f"{name}={value}" for name, value in variables.items()]

        self.layer = Path("/run/layers", network, spec["name"])
        for part in ("root", "upper", "work"):
            (self.layer / part).mkdir(parents=True)
        layers = f"lowerdir=root,upperdir={self.layer}/upper,workdir={self.layer}/work"
        run("mount", "-t", "overlay", "-o", layers, "none", self.layer / "root", cwd=image)

        box: list[str | Path] = ["nsenter", f"--net=/run/netns/{network}", "bwrap", "--bind", self.layer / "root", "/"]
        box += "--unshare-pid --as-pid-1 --unshare-ipc --unshare-uts --proc /proc --dev /dev".split()
        box += ["--chmod", "1777", "/dev/shm", "--hostname", pod["metadata"]["name"][:63]]
        box += ["--chdir", config.get("WorkingDir") or "/"]
        for name in ("hosts", "resolv.conf"):
            box += ["--ro-bind", folder / name, f"/etc/{name}"]
        for mount in spec.get("volumeMounts", []):
            # In the image, /var/run is an absolute link, which bubblewrap cannot follow.
            target = re.sub("^/var/run/", "/run/", mount["mountPath"])
            source = folders[mount["name"]] / mount.get("subPath", "")
            box += ["--dir", Path(target).parent, "--ro-bind" if mount.get("readOnly") else "--bind", source, target]
        if security.get("readOnlyRootFilesystem"):
            box += ["--remount-ro", "/"]
        reader, writer = os.pipe()
        box += ["--info-fd", str(writer), *prefix, *words]
        with (folder / f"{spec['name']}.log").open("a") as log, open(reader) as info:
            self.process = subprocess.Popen(box, stdout=log, stderr=log, pass_fds=[writer])
            os.close(writer)
            self.pid: int = json.load(info)["child-pid"]
        enter = ["nsenter", f"--target={self.pid}", *"--mount --uts --ipc --net --pid --root --wd".split(), *prefix]
        self.record = folder / f"{spec['name']}.json"
        self.record.write_text(json.dumps({"pid": self.pid, "enter": enter}))

    def signal(self, number: int) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.pid, number)

    def remove(self) -> None:
        self.record.unlink()
        run("umount", "--lazy", self.layer / "root")
        run("rm", "-rf", self.layer)
