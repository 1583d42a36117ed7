"""The commands that the chart's tests share."""

import base64
import json
import subprocess

from support import ROOT, WAIT_LIMIT, run

from .api import SCRATCH, Object

# The page with the section "Kubernetes", and the page with all other sections.
INSTALL_PAGE = "kubernetes.md"
PAGE = "kubernetes.md"

CHART = ROOT / "packaging/helm/tidemill"


def shell(script: str) -> str:
    return run("bash", "-euo", "pipefail", "-c", script, cwd=SCRATCH)


def attempt(script: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["bash", "-c", script], cwd=SCRATCH, capture_output=True, text=True, timeout=WAIT_LIMIT)


def refusal(script: str) -> str:
    """Runs commands that must fail, and returns their errors."""
    done = attempt(script)
    assert done.returncode != 0, f"{script} succeeded:\n{done.stdout}"
    return done.stderr


def get(what: str) -> Object:
    return dict(json.loads(shell(f"kubectl get {what} -o json")))


def secret(name: str) -> dict[str, str]:
    return {key: base64.b64decode(text).decode() for key, text in get(f"secret {name}")["data"].items()}


def enter_namespace(name: str) -> None:
    shell(f"kubectl create namespace {name}; kubectl config set-context --current --namespace {name}")
