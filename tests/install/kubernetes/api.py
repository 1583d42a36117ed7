"""The test cluster's folder and addresses, and a client of its API server."""

import http.client
import json
import os
import ssl
import threading
from pathlib import Path
from typing import Any

Object = dict[str, Any]

SCRATCH = Path(os.environ["CHART_SCRATCH"])
CERTIFICATE = SCRATCH / "server.pem"
TOKEN = "test-administrator"

# The address of the pods' bridge, where the API server and DNS listen.
GATEWAY = "10.244.0.1"
SERVICE_RANGE = "10.96.0.0/16"
API_SERVICE = "10.96.0.1"

# The nodes take turns in these zones.
ZONES = ["zone-a", "zone-b", "zone-c"]
ZONE_LABEL = "topology.kubernetes.io/zone"

_own = threading.local()


class Refusal(Exception):
    """An error status from the API server."""


def call(method: str, path: str, body: Object | None = None) -> Object:
    if not getattr(_own, "connection", None):
        context = ssl.create_default_context(cafile=CERTIFICATE)
        _own.connection = http.client.HTTPSConnection(GATEWAY, 6443, context=context)
    kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
    request = (method, path, body and json.dumps(body), {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind})
    try:
        _own.connection.request(*request)
        response = _own.connection.getresponse()
    except OSError:
        # The server closes idle connections.
        _own.connection.close()
        _own.connection.request(*request)
        response = _own.connection.getresponse()
    answer: Object = json.load(response)
    if response.status >= 300:
        raise Refusal(answer["message"])
    return answer


def items(path: str) -> list[Object]:
    return list(call("GET", path)["items"])


def beside(neighbour: Object, resource: str, name: str) -> str:
    """Returns the path of a core object in another object's namespace."""
    return f"/api/v1/namespaces/{neighbour['metadata']['namespace']}/{resource}/{name}"


def is_ready(pod: Object) -> bool:
    conditions = {(condition["type"], condition["status"]) for condition in pod["status"].get("conditions", [])}
    return ("Ready", "True") in conditions and "deletionTimestamp" not in pod["metadata"]
