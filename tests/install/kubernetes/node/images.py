"""Unpacked images: a folder NAME:TAG with `root` and `config.json`. An image's registry is ignored."""

import json
import os
from pathlib import Path

from support import run

from ..api import SCRATCH


def folder(image: str) -> Path:
    return SCRATCH / "images" / image.split("/")[-1]


def load() -> None:
    archive = SCRATCH / "archive"
    archive.mkdir()
    run("tar", "-xf", os.environ["TIDEMILL_IMAGE_ARCHIVE"], "-C", archive)
    [manifest] = json.loads((archive / "manifest.json").read_text())
    image = folder(manifest["RepoTags"][0])
    (image / "root").mkdir(parents=True)
    (archive / manifest["Config"]).rename(image / "config.json")
    for layer in manifest["Layers"]:
        run("tar", "--numeric-owner", "-xf", archive / layer, "-C", image / "root")
        for whiteout in list(image.rglob(".wh.*")):
            run("rm", "-rf", whiteout, whiteout.with_name(whiteout.name.removeprefix(".wh.")))
    run("rm", "-rf", archive)
