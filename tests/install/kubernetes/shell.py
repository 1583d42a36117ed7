"""Runs a shell or a command with an empty Kubernetes."""

import os
import sys

from .control_plane import start_all

GREETING = """Kubernetes runs until this shell or command ends. $REGISTRY, $SHARED_CLASS and $ZONES are set.
$CHART_SCRATCH has the logs, volumes/ and images/. To add an image, copy a folder there to NAME:TAG with `cp -a`."""

if __name__ == "__main__":
    start_all()
    print(GREETING, file=sys.stderr)
    command = sys.argv[1:] or ["bash"]
    os.execvp("env", ["env", "--default-signal=PIPE", *command])
