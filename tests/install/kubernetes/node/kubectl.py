"""Serves `kubectl exec`, `logs` and `port-forward`, which need a real kubelet. Other commands go to kubectl."""

import argparse
import json
import os
import subprocess
import sys
import time

from ..api import Object, is_ready, items
from .container import pod_folder
from .network import forward

VERBS = {"exec", "logs", "port-forward"}


def find_pod(target: str, namespace: str) -> Object:
    command = ["kubectl", "get", target if "/" in target else f"pod/{target}", f"--namespace={namespace}", "-ojson"]
    found: Object = json.loads(subprocess.run(command, stdout=subprocess.PIPE).stdout or sys.exit(1))
    if found["kind"] == "Pod":
        return found
    selector = found["spec"]["selector"]
    labels = ",".join(f"{key}={value}" for key, value in selector.get("matchLabels", selector).items())
    pods = items(f"/api/v1/namespaces/{found['metadata']['namespace']}/pods?labelSelector={labels}")
    return max(pods, key=is_ready) if pods else sys.exit(f"error: {target} has no pod")


def forward_port(pod: Object, ports: str) -> None:
    local, remote = int(ports.split(":")[0]), int(ports.split(":")[-1])
    forward(("127.0.0.1", local), lambda: [(pod["status"]["podIP"], remote)])
    print(f"Forwarding from 127.0.0.1:{local} -> {remote}", flush=True)


def main(words: list[str]) -> None:
    end = words.index("--") if "--" in words else len(words)
    if not VERBS.intersection(words[:end]):
        os.execvp("kubectl", ["kubectl", *words])
    parser = argparse.ArgumentParser("the stand-in for kubectl")
    parser.add_argument("verb", choices=VERBS)
    parser.add_argument("target")
    parser.add_argument("ports", nargs="*")
    parser.add_argument("-n", "--namespace", default="")
    parser.add_argument("-c", "--container")
    parser.add_argument("-i", "--stdin", action="store_true")
    parser.add_argument("-t", "--tty", action="store_true")
    given = parser.parse_intermixed_args(words[:end])
    pod = find_pod(given.target, given.namespace)
    name = given.container or pod["spec"]["containers"][0]["name"]
    log, record = pod_folder(pod) / f"{name}.log", pod_folder(pod) / f"{name}.json"
    if not (log if given.verb == "logs" else record).exists():
        sys.exit(f"error: the container {name} is not running")
    if given.verb == "logs":
        os.execvp("cat", ["cat", str(log)])
    if given.verb == "exec":
        command = json.loads(record.read_text())["enter"] + words[end + 1 :]
        sys.exit(subprocess.call(command, stdin=None if given.stdin else subprocess.DEVNULL))
    for ports in given.ports:
        forward_port(pod, ports)
    while record.exists():
        time.sleep(0.2)
    sys.exit("error: lost connection to pod")


if __name__ == "__main__":
    main(sys.argv[1:])
