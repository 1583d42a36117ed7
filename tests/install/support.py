"""Shared by the installation tests: the manual's commands, running programs, and waiting."""

import os
import re
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

ROOT = Path(__file__).resolve().parents[2]

# The time limit of any wait or command, in seconds. It allows for an overloaded machine.
WAIT_LIMIT = 300

T = TypeVar("T")


def programs() -> Path:
    """Returns the folder of the built programs."""
    return Path(os.environ["TIDEMILL_BIN_DIR"])


def blocks(page: str, heading: str, language: str = "sh") -> list[str]:
    """Returns the code blocks between a heading of a page in docs/ and the next heading."""
    text = (ROOT / "docs" / page).read_text()
    section = re.search(rf"^##+ {re.escape(heading)}\n(.*?)(?=^##+ |\Z)", text, re.M | re.S)
    found = re.findall(rf"^```{language}\n(.*?)^```", section[1], re.M | re.S) if section else []
    assert found, f"{page} has no {language} block under {heading!r}"
    return found


def run(*words: str | Path, stdin: str = "", cwd: Path | None = None) -> str:
    """Runs a program that must succeed, and returns its standard output."""
    done = subprocess.run(words, input=stdin, cwd=cwd, capture_output=True, text=True, timeout=WAIT_LIMIT)
    assert done.returncode == 0, f"{words} ended with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout


def until(what: str, check: Callable[[], T | None]) -> T:
    """Repeats a check until it returns a true value."""
    deadline = time.monotonic() + WAIT_LIMIT
    while not (value := check()):
        assert time.monotonic() < deadline, f"waited in vain until {what}"
        time.sleep(0.5)
    return value
