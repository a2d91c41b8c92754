"""Executes the installation steps of a Python plan in $VIRTUAL_ENV, which it creates if necessary.

Usage: python python_install.py pip ARGUMENT...        what `pip install` does, with uv where it can
       python python_install.py only-pip ARGUMENT...   `pip install`
       python python_install.py uv ARGUMENT...         `uv pip install`, for arguments that pip cannot check
       python python_install.py uv-export ARGUMENT...  what `uv export` lists
       python python_install.py uv-sync ARGUMENT...    `uv sync`, which downloads from the lockfile's addresses
       python python_install.py missing REQUIREMENT... those that are not installed, without changing the others
       python python_install.py unbundled ARGUMENT...  as `pip`, unless the working directory has the packages
       python python_install.py runners TOOL...        stand-ins for `TOOL run`
       python python_install.py create                 nothing else

Must run on Python 3.8.
"""

from __future__ import annotations

import os
import re
import sys
import tempfile
import warnings
from collections.abc import Callable
from pathlib import Path

import python_installers as installers
import python_venv as venv


def install_with_uv(arguments: list[str]) -> bool:
    return installers.uv(["pip", "install", "--no-config", *arguments])


def install_exported(arguments: list[str]) -> bool:
    """Unlike `uv sync`, this downloads from the node's index. The lockfile's hashes are checked all the same."""
    exported = Path(tempfile.mkdtemp()) / "requirements.txt"
    if not installers.uv(["export", "--quiet", "--no-header", f"--output-file={exported}", *arguments]):
        return False
    is_empty = not exported.read_bytes().strip()
    return is_empty or install_with_uv(["--no-deps", "--index-strategy=unsafe-best-match", "-r", str(exported)])


def synchronize(arguments: list[str]) -> bool:
    return installers.uv(["sync", "--inexact", *arguments])


def install_missing(requirements: list[str]) -> bool:
    installed = venv.installed_versions()
    missing = [each for each in requirements if venv.normalize(re.split(r"[^\w.-]", each)[0]) not in installed]
    if not missing:
        return True
    constraints = Path(tempfile.mkdtemp()) / "constraints.txt"
    constraints.write_text("".join(f"{name}=={version}\n" for name, version in installed.items()))
    return installers.install([*(["-c", str(constraints)] if installed else []), *missing])


def install_unless_bundled(arguments: list[str]) -> bool:
    """A folder has its packages after `pip install --target .`."""
    return installers.is_satisfied_by(Path.cwd(), arguments) or installers.install(arguments)


def add_runners(tools: list[str]) -> bool:
    for tool in tools:
        venv.write_script(venv.SITE_PACKAGES / "bin" / tool, venv.RUNNER_SCRIPT)
    return True


OPERATIONS: dict[str, Callable[[list[str]], bool]] = {
    "create": lambda _: True,
    "runners": add_runners,
    "pip": installers.install,
    "only-pip": installers.pip,
    "uv": install_with_uv,
    "uv-export": install_exported,
    "uv-sync": synchronize,
    "missing": install_missing,
    "unbundled": install_unless_bundled,
}


def main(operation: str, arguments: list[str]) -> None:
    # Installers would count the packages in these directories as installed.
    for name in ("__WHISP_LIBRARIES", "PYTHONPATH"):
        os.environ.pop(name, None)
    if not venv.PYTHON.is_symlink():
        venv.create()
        venv.configure(sees_host_packages=True)
    if not OPERATIONS[operation](arguments):
        sys.exit(installers.describe_failure())
    venv.publish_scripts()
    venv.compile_new_modules()


# The processes that compile modules import this file too. Warnings about other people's source help nobody.
warnings.simplefilter("ignore", SyntaxWarning)

if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2:])
