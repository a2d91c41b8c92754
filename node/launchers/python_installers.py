"""Runs uv and pip on the build's virtual environment.

Imported by `python_install.py`. Must run on Python 3.8.
"""

from __future__ import annotations

import importlib.util
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections import deque
from pathlib import Path
from urllib.parse import urlsplit

import python_venv as venv

# One retry and a short timeout, so that a node without access to the index fails quickly.
PIP_OPTIONS = ["--no-input", "--disable-pip-version-check", "--no-cache-dir", "--quiet", "--retries=1", "--timeout=15"]
# uv reads none of pip's variables. These have a counterpart, and the node sets that of PIP_INDEX_URL.
UV_VARIABLES = {
    "PIP_EXTRA_INDEX_URL": "UV_EXTRA_INDEX_URL",
    "PIP_TRUSTED_HOST": "UV_INSECURE_HOST",
    "PIP_CERT": "SSL_CERT_FILE",
}
# The interpreter came with the project's conda packages. They count as installed, which only pip can take into account.
HAS_CONDA_PACKAGES = os.environ.get("CONDA_PREFIX") == sys.base_prefix
# The last lines that the installers have written to stderr since one last succeeded.
ERRORS: deque[str] = deque(maxlen=2000)


def install(arguments: list[str]) -> bool:
    """Installs what `pip install` would, with uv if it is there and accepts the same input."""
    # pip takes each of its options from a variable too. Others, such as PIP_TOKEN, only cost the speed.
    known = {"PIP_INDEX_URL", *UV_VARIABLES}
    has_pip_settings = any(name.startswith("PIP_") and name not in known for name in os.environ)
    if uv_on_path() and not has_pip_settings and not HAS_CONDA_PACKAGES:
        if uv(["pip", "install", "--no-config", "--no-sources", "--index-strategy=unsafe-best-match", *arguments]):
            return True
        print("uv could not install this; trying pip, which accepts more", flush=True)
    return pip(arguments)


def uv(arguments: list[str]) -> bool:
    environment = {"UV_HTTP_RETRIES": "1", **os.environ}
    environment.update(UV_PYTHON=str(venv.PYTHON), UV_PYTHON_DOWNLOADS="never", UV_LINK_MODE="copy", UV_NO_PROGRESS="1")
    environment.update({ours: os.environ[pips] for pips, ours in UV_VARIABLES.items() if os.environ.get(pips)})
    for name, value in os.environ.items():
        environment.setdefault(name.replace("POETRY_HTTP_BASIC_", "UV_INDEX_"), value)
    return run([find_uv(), *arguments], environment)


def run(command: list[str], environment: dict[str, str] | None) -> bool:
    with subprocess.Popen(command, env=environment, stderr=subprocess.PIPE) as installer:
        for line in installer.stderr or ():
            sys.stderr.buffer.write(line)
            sys.stderr.buffer.flush()
            ERRORS.append(line.decode(errors="replace"))
    if installer.returncode == 0:
        ERRORS.clear()
    return installer.returncode == 0


def describe_failure() -> str:
    """Names the cause that the installers gave. It suggests another Python only where that may help."""
    output = "".join(ERRORS)
    failed = f"The installation failed on {venv.VERSIONED_NAME}"
    if host := re.search(r"Could not resolve host: ([\w.-]{1,253})", output):
        return f"{failed}, because the build cannot reach {host[1]}."
    package = re.search(r"Failed (?:to (?:download and )?build\s+[`']|building wheel for )([^\s`']+)", output)
    if package or "subprocess-exited-with-error" in output:
        exceptions = re.findall(r"(?m)^\s*(\w+Error: [^\n(]{1,200})", output)
        cause = f" ({exceptions[-1].strip()})" if exceptions else ""
        advice = "Use a release of it that has a wheel for this Python"
        if not re.search(r"setuptools|pkg_resources", cause):
            advice += ", or choose another Python with --kind"
        return f"{failed}, because {package[1] if package else 'a package'} does not build{cause}. {advice}."
    if re.search(r"(?i)requires a different python|current python version|python (?:abi|version) tag", output):
        return f"{failed}, which a package does not support. Choose another version with --kind."
    return f"{failed}. The installer's output above has the cause."


def uv_on_path() -> str | None:
    """The environment may have a stand-in for `uv run`, which installs nothing."""
    directories = [path for path in os.get_exec_path() if Path(path) != venv.LEGACY_PACKAGES / "bin"]
    return shutil.which("uv", path=os.pathsep.join(directories))


def find_uv() -> str:
    """Returns the node's uv, or else one from the package index."""
    tools = Path.home() / ".whisp-uv"
    found = uv_on_path() or shutil.which("uv", path=tools / "bin")
    if not found and not pip([f"--target={tools}", "--no-warn-conflicts", "uv<1"]):
        sys.exit("this project needs uv, which neither the node nor its package index has")
    return found or str(tools / "bin/uv")


def is_satisfied_by(directory: Path, arguments: list[str]) -> bool:
    environment = {**os.environ, "PYTHONPATH": str(directory)}
    return pip(["--no-index", "--dry-run", *arguments], environment, is_silent=True)


def pip(arguments: list[str], environment: dict[str, str] | None = None, *, is_silent: bool = False) -> bool:
    # pip ignores an index without TLS unless its host is trusted.
    index = urlsplit(os.environ.get("PIP_INDEX_URL", ""))
    trusted = [f"--trusted-host={index.netloc.rpartition('@')[2]}"] if index.scheme == "http" else []
    command = [str(venv.PYTHON), str(find_pip()), "install", *PIP_OPTIONS, "--no-compile", *trusted, *arguments]
    venv.configure(sees_host_packages=HAS_CONDA_PACKAGES)
    try:
        if is_silent:
            return subprocess.run(command, env=environment, capture_output=True, check=False).returncode == 0
        return run(command, environment)
    finally:
        venv.configure(sees_host_packages=True)


def find_pip() -> Path:
    """Returns the base interpreter's pip as a program, or else that in the wheel that `venv` would install."""
    spec = importlib.util.find_spec("pip")
    if spec and spec.origin:
        # pip puts the directory above it on the search path, which must not have the host's other packages.
        link = Path(tempfile.mkdtemp()) / "pip"
        link.symlink_to(Path(spec.origin).parent)
        return link
    for directory in (Path(sysconfig.get_path("stdlib")) / "ensurepip/_bundled", Path("/usr/share/python-wheels")):
        for wheel in directory.glob("pip-*.whl"):
            return wheel / "pip"
    sys.exit("the node has neither uv nor pip for this Python; install one there (Debian: python3-pip)")
