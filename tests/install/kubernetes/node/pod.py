"""A pod's life: its address, containers, probes, restarts, termination and status. Sidecars are not supported."""

import contextlib
import http.client
import ipaddress
import math
import signal
import ssl
import threading
import time

from support import run

from ..api import GATEWAY, Object, Refusal, beside, call
from . import volumes
from .container import Container, pod_folder
from .network import DOMAIN

RESTART_PAUSE = 3


def _now() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


class Probe:
    def __init__(self, container: Object, kind: str, address: str) -> None:
        self.spec = container.get(kind, {})
        self.ports = {port.get("name"): port["containerPort"] for port in container.get("ports", [])}
        self.address = address
        self.due = time.monotonic() + self.spec.get("initialDelaySeconds", 0)
        self.failures = 0
        # `None` until the probe has succeeded, or has reached its threshold of failures.
        self.result: bool | None = None if self.spec else True

    def poll(self) -> bool | None:
        if self.spec and time.monotonic() >= self.due:
            self.due = time.monotonic() + self.spec["periodSeconds"]
            self.failures = 0 if self._succeeds() else self.failures + 1
            if self.failures in (0, self.spec["failureThreshold"]):
                self.result = self.failures == 0
        return self.result

    def _succeeds(self) -> bool:
        get, timeout = self.spec["httpGet"], self.spec["timeoutSeconds"]
        host = f"{self.address}:{self.ports.get(get['port'], get['port'])}"
        connection = http.client.HTTPConnection(host, timeout=timeout)
        if get["scheme"] == "HTTPS":
            connection = http.client.HTTPSConnection(host, timeout=timeout, context=ssl._create_unverified_context())
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", get["path"])
            return connection.getresponse().status < 400
        return False


class Pod:
    def __init__(self, pod: Object, number: int) -> None:
        self.pod = pod
        self.path = beside(pod, "pods", pod["metadata"]["name"])
        self.folder = pod_folder(pod)
        self.network = f"pod{number}"
        self.address = pod["status"]["podIP"] = str(ipaddress.ip_address(GATEWAY) + 1 + number)
        self.deleted = threading.Event()
        self.kill_at = math.inf
        [self.main] = pod["spec"]["containers"]
        self.restarts = 0
        self.reported: object = None

    def delete(self, grace: int) -> None:
        self.kill_at = min(self.kill_at, time.monotonic() + grace)
        self.deleted.set()

    def run(self) -> None:
        self._connect()
        code = 0
        for spec in [*self.pod["spec"].get("initContainers", []), self.main]:
            code = code or self._supervise(spec)
        ended = {"exitCode": code, "reason": "Error" if code else "Completed", "finishedAt": _now()}
        self._report("Failed" if code else "Succeeded", {"terminated": ended})
        run("ip", "-batch", "-", stdin=f"link delete {self.network}\nnetns delete {self.network}")
        self.deleted.wait()
        run("rm", "-rf", self.folder / "volumes")
        with contextlib.suppress(Refusal):
            call("DELETE", self.path, {"gracePeriodSeconds": 0, "preconditions": {"uid": self.pod["metadata"]["uid"]}})

    def _connect(self) -> None:
        outside = f"""netns add {self.network}
            link add name {self.network} type veth peer name eth0 netns {self.network}
            link set {self.network} master pods up"""
        inside = f"""link set lo up
            address add {self.address}/16 dev eth0
            link set eth0 up
            route add default via {GATEWAY}"""
        run("ip", "-batch", "-", stdin=outside)
        run("ip", "-netns", self.network, "-batch", "-", stdin=inside)
        name, domain = self.pod["metadata"]["name"], f"{self.pod['metadata']['namespace']}.svc.{DOMAIN}"
        if subdomain := self.pod["spec"].get("subdomain"):
            name = f"{name}.{subdomain}.{domain} {name}"
        self.folder.mkdir(parents=True)
        (self.folder / "hosts").write_text(f"127.0.0.1 localhost\n{self.address} {name}\n")
        resolver = f"nameserver {GATEWAY}\nsearch {domain} svc.{DOMAIN} {DOMAIN}\noptions ndots:5\n"
        (self.folder / "resolv.conf").write_text(resolver)

    def _supervise(self, spec: Object) -> int:
        """Runs a container as often as the restart policy says, and returns its last exit code."""
        code, policy = 1, self.pod["spec"]["restartPolicy"]
        while not self.deleted.is_set():
            try:
                wanted = self.pod["spec"].get("volumes", [])
                folders = {v["name"]: volumes.prepare(self.pod, v, self.folder / "volumes") for v in wanted}
                container = Container(self.pod, spec, self.network, folders)
            except (Refusal, LookupError, FileNotFoundError) as missing:
                self._report("Pending", {"waiting": {"reason": "ContainerCreating", "message": str(missing)}})
                self.deleted.wait(1)
                continue
            code = self._watch(spec, container)
            container.remove()
            is_done = code == 0 and (policy == "OnFailure" or spec is not self.main)
            if is_done or policy == "Never" or self.deleted.is_set():
                break
            self.restarts += 1
            self._report("Running", {"waiting": {"reason": "CrashLoopBackOff"}})
            self.deleted.wait(RESTART_PAUSE)
        return code

    def _watch(self, spec: Object, container: Container) -> int:
        startup, live, ready = (Probe(spec, f"{k}Probe", self.address) for k in ("startup", "liveness", "readiness"))
        running = {"running": {"startedAt": _now()}}
        deadline = math.inf
        while (code := container.process.poll()) is None:
            if time.monotonic() >= min(deadline, self.kill_at):
                container.signal(signal.SIGKILL)
            elif deadline == math.inf:
                if self.deleted.is_set() or (live if startup.result else startup).poll() is False:
                    deadline = time.monotonic() + self.pod["spec"]["terminationGracePeriodSeconds"]
                    container.signal(signal.SIGTERM)
            if spec is self.main:
                self._report("Running", running, bool(startup.result and ready.poll()))
            time.sleep(0.2)
        return code

    def _report(self, phase: str, state: Object, ready: bool = False) -> None:
        if self.reported == (phase, state, ready):
            return
        self.reported = (phase, state, ready)
        print(_now(), self.folder.name, self.address, state, "ready" if ready else "unready", flush=True)
        container = {"name": self.main["name"], "image": self.main["image"], "restartCount": self.restarts}
        status = {
            "phase": phase,
            "podIP": self.address,
            "conditions": [{"type": "Ready", "status": str(ready), "lastTransitionTime": _now()}],
            "containerStatuses": [container | {"state": state, "ready": ready}],
        }
        try:
            call("PATCH", f"{self.path}/status", {"metadata": {"uid": self.pod["metadata"]["uid"]}, "status": status})
        except Refusal as refusal:
            print(f"cannot report the status: {refusal}", flush=True)
