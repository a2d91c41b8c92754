"""Lay out npm packages, wheels and a conda channel in STAGING/mirror for a static file server.

Usage: static_mirror.py STAGING NPM_CACHE SPECS...

Each of SPECS is a comma-separated list of conda-forge packages that are solved together.
"""

import asyncio
import base64
import json
import shutil
import sys
from pathlib import Path

from rattler import Client, Gateway, VirtualPackage, solve
from rattler.package_streaming import download_to_path

SUBDIRS = ("linux-64", "noarch")


def copy_npm_packages(lockfile: Path, cache: Path, mirror: Path) -> None:
    """The cache lacks the optional packages of other platforms."""
    for path, package in json.loads(lockfile.read_text())["packages"].items():
        if "integrity" not in package:
            continue
        algorithm, encoded = package["integrity"].split("-")
        digest = base64.b64decode(encoded).hex()
        cached = cache / "_cacache/content-v2" / algorithm / digest[:2] / digest[2:4] / digest[4:]
        if cached.exists():
            directory = mirror / path.rpartition("node_modules/")[2] / "-"
            directory.mkdir(parents=True, exist_ok=True)
            shutil.copy(cached, directory / package["resolved"].rpartition("/")[2])


def sort_wheels(index: Path) -> None:
    """The listing of a project's directory is its page in a simple index."""
    for wheel in list(index.glob("*.whl")):
        project = index / wheel.name.split("-")[0].lower().replace("_", "-")
        project.mkdir(exist_ok=True)
        wheel.rename(project / wheel.name)


async def write_channel(environments: list[str], cache: Path, channel: Path) -> None:
    indexes: dict[str, dict[str, object]] = {subdir: {} for subdir in SUBDIRS}
    gateway = Gateway(cache_dir=cache)
    for subdir in SUBDIRS:
        (channel / subdir).mkdir(parents=True)
    for specs in environments:
        records = await solve(["conda-forge"], specs.split(","), gateway, virtual_packages=VirtualPackage.detect())
        for record in records:
            if record.file_name not in indexes[record.subdir]:
                await download_to_path(Client(), record.url, channel / record.subdir / record.file_name)
                indexes[record.subdir][record.file_name] = json.loads(record.to_json())
    for subdir, index in indexes.items():
        (channel / subdir / "repodata.json").write_text(json.dumps({"packages.conda": index}))


def main() -> None:
    staging, npm_cache = map(Path, sys.argv[1:3])
    mirror = staging / "mirror"
    for lockfile in staging.glob("projects/*/package-lock.json"):
        copy_npm_packages(lockfile, npm_cache, mirror)
    sort_wheels(mirror / "pypi")
    asyncio.run(write_channel(sys.argv[3:], npm_cache.with_name("conda"), mirror / "conda-forge"))


if __name__ == "__main__":
    main()
