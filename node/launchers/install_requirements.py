"""Installs an action's requirements.txt and writes the packages to descriptor 3 as a tar.gz.

Usage: python install_requirements.py PROJECT CODE_DIRECTORY

Runs in a sandbox of its own. The node unpacks the result, and containers see it in CODE_DIRECTORY/.whisp-packages.
`build.py` imports the functions that run pip.
"""

from __future__ import annotations

import compileall
import importlib.util
import os
import py_compile
import signal
import ssl
import subprocess
import sys
import tarfile
from pathlib import Path
from urllib.parse import urlsplit

PACKAGES = ".whisp-packages"
REQUIREMENTS = "--requirement=requirements.txt"
RESULT_FD = 3
# One retry and a short timeout, so that a node without access to the index fails quickly.
PIP_OPTIONS = ["--no-input", "--disable-pip-version-check", "--no-cache-dir", "--quiet", "--retries=1", "--timeout=15"]


def pip_command() -> list[str]:
    """Returns the interpreter's pip, or else the wheel that `venv` would install."""
    if importlib.util.find_spec("pip"):
        return [sys.executable, "-m", "pip"]
    for directory in (Path(os.__file__).parent / "ensurepip/_bundled", Path("/usr/share/python-wheels")):
        for wheel in directory.glob("pip-*.whl"):
            return [sys.executable, str(wheel / "pip")]
    sys.exit(f"{sys.executable} has no pip; install it on the node (Debian: python3-pip)")


def pip_install(arguments: list[str], variables: dict[str, str], output: int | None = None) -> bool:
    environment = {**os.environ, **variables, "HOME": "/tmp", "PIP_BREAK_SYSTEM_PACKAGES": "1"}
    # pip ignores an index without TLS unless its host is trusted.
    index = urlsplit(environment.get("PIP_INDEX_URL", ""))
    if index.scheme == "http":
        arguments = [f"--trusted-host={index.netloc.rpartition('@')[2]}", *arguments]
    # Older versions of pip ignore the system's CA store, which a private index needs.
    certificates = ssl.get_default_verify_paths().cafile
    if certificates:
        environment["PIP_CERT"] = certificates
    command = [*pip_command(), "install", *PIP_OPTIONS, *arguments]
    return subprocess.run(command, env=environment, stdout=output, stderr=output, check=False).returncode == 0


def is_bundled(project: Path) -> bool:
    """Whether the archive already contains its requirements, as after `pip install --target .`."""
    has_packages = any(project.glob("*.dist-info"))
    arguments = ["--no-index", "--dry-run", REQUIREMENTS]
    return has_packages and pip_install(arguments, {"PYTHONPATH": str(project)}, subprocess.DEVNULL)


def compile_packages(directory: Path, seen_as: Path) -> None:
    """Writes bytecode that is checked against no timestamp, and so stays valid wherever the files are unpacked."""
    mode = py_compile.PycInvalidationMode.UNCHECKED_HASH
    compileall.compile_dir(str(directory), ddir=str(seen_as), quiet=2, force=True, invalidation_mode=mode)


def main(project: Path, code_directory: Path) -> None:
    target = Path("/tmp") / PACKAGES
    target.mkdir()
    os.chdir(project)
    if not is_bundled(project) and not pip_install(["--no-compile", f"--target={target}", REQUIREMENTS], {}):
        sys.exit("pip failed")
    compile_packages(target, code_directory / PACKAGES)
    # The node recognizes this signal as the unpacker's refusal and reports the unpacker's reason.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    with open(RESULT_FD, "wb") as result, tarfile.open(fileobj=result, mode="w:gz", compresslevel=0) as archive:
        archive.add(target, PACKAGES)


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
