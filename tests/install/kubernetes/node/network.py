"""DNS and Services, as the real controllers' EndpointSlices define them."""

import contextlib
import functools
import random
import socket
import struct
from collections.abc import Callable
from threading import Thread

from ..api import GATEWAY, items

Address = tuple[str, int]

DOMAIN = "cluster.local"


def _copy(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def forward(address: Address, targets: Callable[[], list[Address]]) -> None:
    """Passes each connection on to a random target, in the background."""
    listener = socket.create_server(address)

    def relay(client: socket.socket) -> None:
        with client, contextlib.suppress(OSError, IndexError):
            with socket.create_connection(random.choice(targets())) as server:
                Thread(target=_copy, args=(client, server), daemon=True).start()
                _copy(server, client)

    def accept() -> None:
        while True:
            Thread(target=relay, args=(listener.accept()[0],), daemon=True).start()

    Thread(target=accept, daemon=True).start()


class Network:
    def __init__(self) -> None:
        self.names: dict[str, list[str]] = {}
        self.routes: dict[Address, list[Address]] = {}
        Thread(target=self._serve_names, daemon=True).start()

    def update(self) -> None:
        names: dict[str, list[str]] = {}
        routes: dict[Address, list[Address]] = {address: [] for address in self.routes}
        services = {(s["metadata"]["name"], s["metadata"]["namespace"]): s["spec"] for s in items("/api/v1/services")}
        for part in items("/apis/discovery.k8s.io/v1/endpointslices"):
            key = (part["metadata"]["labels"]["kubernetes.io/service-name"], part["metadata"]["namespace"])
            if not (service := services.get(key)):
                continue
            name = ".".join([*key, "svc", DOMAIN])
            ready = [endpoint for endpoint in part["endpoints"] or [] if endpoint["conditions"]["ready"]]
            if service["clusterIP"] == "None":
                names.setdefault(name, []).extend(endpoint["addresses"][0] for endpoint in ready)
                names |= {f"{e['hostname']}.{name}": e["addresses"] for e in ready if "hostname" in e}
                continue
            names[name] = [service["clusterIP"]]
            for port in service["ports"]:
                targets = [target["port"] for target in part["ports"] or [] if target["name"] == port.get("name", "")]
                route = routes.setdefault((service["clusterIP"], port["port"]), [])
                route.extend((endpoint["addresses"][0], target) for endpoint in ready for target in targets)
        new = routes.keys() - self.routes.keys()
        self.names = names
        self.routes.update(routes)
        for address in new:
            forward(address, functools.partial(self.routes.__getitem__, address))

    def _serve_names(self) -> None:
        server = socket.socket(type=socket.SOCK_DGRAM)
        server.bind((GATEWAY, 53))
        while True:
            query, client = server.recvfrom(512)
            labels, end = [], 12
            while length := query[end]:
                labels.append(query[end + 1 : end + 1 + length].decode().lower())
                end += 1 + length
            known = self.names.get(".".join(labels), [])
            wants_ipv4 = query[end + 1 : end + 3] == b"\0\1"
            records = [struct.pack("!3HIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(ip) for ip in known if wants_ipv4]
            header = struct.pack("!5H", 0x8580 if known else 0x8583, 1, len(records), 0, 0)
            with contextlib.suppress(OSError):
                server.sendto(query[:2] + header + query[12 : end + 5] + b"".join(records), client)
