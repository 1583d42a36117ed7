"""Shared by the tests that follow docs/install.md in containers."""

import json
import os
import tempfile
import unittest
from pathlib import Path

from support import blocks, programs, run, until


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

    def await_protection(self) -> tuple[str, str]:
        """Waits until the job runs in one zone and has a current copy in another, and returns both zones."""

        def protected() -> dict[str, list[str]] | None:
            zones = json.loads(self.tidemill("status counting --json"))["zones"]
            return zones if zones and zones["is_protected"] else None

        zones = until("the job is protected", protected)
        [running], [copy] = zones["running"], zones["copies"]
        self.assertNotEqual(running, copy)
        return running, copy

    def await_zones(self, expected: dict[str, tuple[str, str]]) -> None:
        """Waits until each zone has its coordinator and task manager, the pings arrive, and any zone may be lost."""

        def is_complete() -> bool:
            zones = json.loads(self.tidemill("cluster status --json"))["zones"]
            sound = [zone for zone in zones if not zone["loses_quorum"] and not zone["unreached"]]
            hosts = {z["name"]: tuple(n.split(":")[0] for n in z["coordinators"] + z["task_managers"]) for z in sound}
            return hosts == expected

        until(f"the zones are {expected}", is_complete)

    def check_move(self, lost: str, copy: str) -> None:
        """Checks that the job goes on at its copy, and gets a new copy in the third zone."""
        until("the job leaves the lost zone", lambda: lost not in self.await_protection())
        self.assertEqual(self.await_protection()[0], copy)
        self.await_checkpoint()

    def check_word_count(self, output: str) -> None:
        self.assertRegex(output, r"(?m)^license 35$")

    def check_exactly_once(self, output: Path) -> None:
        self.tidemill("stop --drain counting")
        self.assertGreater(int(run(self.folder / "my-job", "check-counting", output, "3")), 0)
