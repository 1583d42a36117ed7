"""Registers the nodes, and follows the API server's pods, claims and Services."""

import threading
import time

from ..api import ZONE_LABEL, ZONES, call, items
from . import images, volumes
from .network import Network
from .pod import Pod

NODES = 5


def main() -> None:
    images.load()
    room = {"cpu": "16", "memory": "64Gi", "ephemeral-storage": "100Gi", "pods": "100"}
    status = {"capacity": room, "conditions": [{"type": "Ready", "status": "True"}]}
    for number in range(NODES):
        name = f"node-{number}"
        labels = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", ZONE_LABEL: ZONES[number % len(ZONES)]}
        metadata = {"name": name, "labels": labels}
        call("POST", "/api/v1/nodes", {"metadata": metadata, "status": status})
    network = Network()
    pods: dict[str, Pod] = {}
    while True:
        volumes.provision()
        network.update()
        scheduled = {pod["metadata"]["uid"]: pod for pod in items("/api/v1/pods") if "nodeName" in pod["spec"]}
        for uid in scheduled.keys() - pods.keys():
            pods[uid] = Pod(scheduled[uid], len(pods))
            threading.Thread(target=pods[uid].run, daemon=True).start()
        for uid, pod in pods.items():
            grace = scheduled[uid]["metadata"].get("deletionGracePeriodSeconds") if uid in scheduled else 0
            if grace is not None:
                pod.delete(grace)
        time.sleep(0.5)


if __name__ == "__main__":
    main()
