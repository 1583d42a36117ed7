"""Shared by the tests that follow docs/install.md in containers."""

import json
import os
import tempfile
import unittest
from pathlib import Path

from support import blocks, programs, run, until

# Options for an overloaded machine.
SLOW_TIMERS = """
coordinator.raft.heartbeat-interval = "200 ms"
coordinator.raft.election-timeout-min = "1 s"
coordinator.raft.election-timeout-max = "2 s"
coordinator.reconcile-timeout = "20 s"
heartbeat.timeout = "10 s"
heartbeat.grace = "5 s"
"""


def manual(heading: str) -> list[str]:
    return blocks("install.md", heading)


class Walkthrough(unittest.TestCase):
    """Provides a folder with the job programs, and watches the job `counting`."""

    def setUp(self) -> None:
        self.assertIn("TIDEMILL_ISOLATED", os.environ, "run this test through scripts/test_install.sh")
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.addCleanup(run, "podman", "rm", "--all", "--force", "--volumes", "--time=0")
        examples = programs() / "examples" if (programs() / "examples").exists() else programs()
        run("strip", "-o", self.folder / "word_count", examples / "word_count")
        run("strip", "-o", self.folder / "my-job", programs() / "tidemill-test-job")

    def tidemill(self, arguments: str) -> str:
        """Runs the command line as an administrator."""
        raise NotImplementedError

    def restarts(self) -> int:
        return int(json.loads(self.tidemill("status counting --json"))["restarts"])

    def await_checkpoint(self) -> None:
        def completed() -> int:
            return int(json.loads(self.tidemill("checkpoints counting --json"))["completed"])

        before = completed()
        until("the job completes a checkpoint", lambda: completed() > before)

    def await_task_managers(self, count: int) -> None:
        until(
            f"{count} task managers are registered",
            lambda: len(json.loads(self.tidemill("taskmanager list --json"))["task_managers"]) == count,
        )

    def check_word_count(self, output: str) -> None:
        self.assertRegex(output, r"(?m)^license 35$")

    def check_exactly_once(self, output: Path) -> None:
        self.tidemill("stop --drain counting")
        self.assertGreater(int(run(self.folder / "my-job", "check-counting", output, "3")), 0)
