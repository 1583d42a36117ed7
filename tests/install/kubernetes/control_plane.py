"""Starts Kubernetes' own servers. They end with the namespaces of scripts/test_chart.sh."""

import functools
import json
import os
import subprocess
import sys

from support import run, until

from .api import (
    API_SERVICE,
    CERTIFICATE,
    GATEWAY,
    SCRATCH,
    SERVICE_RANGE,
    TOKEN,
    ZONES,
    call,
)

_servers: list[subprocess.Popen[bytes]] = []


def _start(name: str, *command: str) -> None:
    with (SCRATCH / f"{name}.log").open("w") as log:
        _servers.append(
            subprocess.Popen(command, cwd=SCRATCH, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0)
        )


def _succeeds(command: str) -> bool:
    for server in _servers:
        assert server.poll() is None, f"{server.args!r} has ended:\n{run('tail', *SCRATCH.glob('*.log'))}"
    return subprocess.run(command.split(), capture_output=True).returncode == 0


def _isolate() -> None:
    assert os.getppid() == 1 and not run("ip", "route"), "run this through scripts/test_chart.sh"
    run("mount", "-t", "tmpfs", "none", "/run")
    links = f"""link set lo up
        link add name pods address 02:00:00:00:00:01 type bridge
        address add {GATEWAY}/16 dev pods
        link set pods up
        route add local {SERVICE_RANGE} dev lo"""
    run("ip", "-batch", "-", stdin=links)
    for name in list(os.environ):
        if name.lower().endswith("_proxy") or name.startswith(("HELM_", "XDG_", "TIDEMILL_TOKEN", "TIDEMILL_COORD")):
            del os.environ[name]
    os.environ.update(HOME=str(SCRATCH), KUBECONFIG=str(SCRATCH / "kubeconfig"))


def _write_settings() -> None:
    request = f"""openssl req -x509 -newkey rsa:2048 -nodes -keyout server.key -out {CERTIFICATE.name}
        -subj /CN=kubernetes -addext subjectAltName=IP:{GATEWAY},IP:{API_SERVICE}"""
    run(*request.split(), cwd=SCRATCH)
    (SCRATCH / "tokens").write_text(f"{TOKEN},admin,admin,system:masters\n")
    cluster = {"server": f"https://{GATEWAY}:6443", "certificate-authority": str(CERTIFICATE)}
    client = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    (SCRATCH / "kubeconfig").touch(0o600)
    (SCRATCH / "kubeconfig").write_text(json.dumps(client))
    security = {
        "apiVersion": "pod-security.admission.config.k8s.io/v1",
        "kind": "PodSecurityConfiguration",
        "defaults": {"enforce": "restricted", "warn": "restricted"},
    }
    admission = {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "AdmissionConfiguration",
        "plugins": [{"name": "PodSecurity", "configuration": security}],
    }
    (SCRATCH / "admission").write_text(json.dumps(admission))


def _define_pod_monitors() -> None:
    """Defines the Prometheus Operator's resource, without its schema."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "monitoring.coreos.com",
        "scope": "Namespaced",
        "names": {"plural": "podmonitors", "kind": "PodMonitor"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    definition = {"metadata": {"name": "podmonitors.monitoring.coreos.com"}, "spec": spec}
    call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    until("PodMonitors are served", lambda: _succeeds("kubectl get podmonitors"))


@functools.cache
def start_api_server() -> None:
    """Starts an API server that enforces RBAC, and the Pod Security level `restricted` in all namespaces."""
    _isolate()
    _write_settings()
    _start("etcd", "etcd", "--data-dir=/run/etcd")
    server = f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address={GATEWAY}
        --tls-cert-file={CERTIFICATE.name} --tls-private-key-file=server.key --token-auth-file=tokens
        --service-account-key-file=server.key --service-account-signing-key-file=server.key
        --service-account-issuer=https://kubernetes.default.svc --service-cluster-ip-range={SERVICE_RANGE}
        --authorization-mode=RBAC --admission-control-config-file=admission
        --disable-admission-plugins=TaintNodesByCondition"""
    _start("api-server", *server.split())
    until("the API server is ready", lambda: _succeeds("kubectl get --raw /readyz"))
    _define_pod_monitors()


@functools.cache
def start_all() -> None:
    """Starts a Kubernetes that runs pods, and sets the variables of the manual's commands."""
    start_api_server()
    common = ["--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"]
    # The nodes send no heartbeats.
    controllers = ["--controllers=*,-node-lifecycle-controller", f"--flex-volume-plugin-dir={SCRATCH}/plugins"]
    _start("controllers", "kube-controller-manager", *common, *controllers, f"--root-ca-file={CERTIFICATE}")
    _start("scheduler", "kube-scheduler", *common)
    _start("node", sys.executable, "-m", "kubernetes.node.main")
    until("nodes and controllers run", lambda: _succeeds("kubectl get node/node-0 serviceaccount/default"))
    wrapper = SCRATCH / "bin/kubectl"
    wrapper.parent.mkdir()
    wrapper.write_text(
        f'#!/bin/sh\nPATH="{os.environ["PATH"]}" exec "{sys.executable}" -m kubernetes.node.kubectl "$@"\n'
    )
    wrapper.chmod(0o755)
    os.environ.update(PATH=f"{wrapper.parent}:{os.environ['PATH']}", REGISTRY="localhost", SHARED_CLASS="shared")
    os.environ.update(ZONES=",".join(ZONES))
