"""Creates a build's virtual environment, and makes it run on every node.

Imported by `python_install.py`. Must run on Python 3.8.
"""

from __future__ import annotations

import compileall
import importlib.util
import os
import py_compile
import re
import shutil
import sys
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from importlib import metadata
from pathlib import Path

ROOT = Path(os.environ["VIRTUAL_ENV"])
VERSIONED_NAME = f"python{sys.version_info[0]}.{sys.version_info[1]}"
BIN = ROOT / "bin"
PYTHON = BIN / "python"
SITE_PACKAGES = ROOT / "lib" / VERSIONED_NAME / "site-packages"
# Nodes of release 0.3.0 put this directory on PYTHONPATH, and its `bin` on PATH.
LEGACY_PACKAGES = ROOT.parent / ".whisp-packages"

# Puts the stock libraries and Whisp's clients after the environment's own packages.
NODE_LIBRARIES = f"""import os, sys; sys.path.extend(filter(None, [os.environ.get("__WHISP_LIBRARIES")]))
{Path(__file__).with_name("python")}
"""
# PYTHONPATH alone does not read the `.pth` files, through which editable packages are found.
LEGACY_SITECUSTOMIZE = f"""import os, site
if os.path.dirname(__file__).endswith("{LEGACY_PACKAGES.name}"):
    site.addsitedir(os.path.dirname(__file__))
"""
# The base interpreter's pip, for build commands. It installs into the environment that runs it.
PIP_SCRIPT = '#!/bin/sh\nexec python -m pip "$@"\n'
# Stands in for `uv run` and the like. The environment is complete and active, and containers may have no network.
RUNNER_SCRIPT = """#!/bin/sh
if [ "$1" != run ]; then
  PATH=${PATH##*"${0%/*}":} exec "${0##*/}" "$@"
fi
shift
while :; do
  case $1 in
    --directory) cd "$2" || exit; shift ;;
    --directory=*) cd "${1#*=}" || exit ;;
    --env-file | --extra | --group | --no-group | --package | --project | --python | -p | --with) shift ;;
    -m | --module) shift; exec python -m "$@" ;;
    -*) ;;
    *.py) exec python "$@" ;;
    *) exec "$@" ;;
  esac
  shift
done
"""


def create() -> None:
    """Lays out the environment. `venv` would record where this node has its interpreter."""
    # On PATH, a toolchain has the same directory on every node.
    base = shutil.which("python") or sys.executable
    SITE_PACKAGES.mkdir(parents=True, exist_ok=True)
    if LEGACY_PACKAGES.is_dir():
        shutil.copytree(LEGACY_PACKAGES, SITE_PACKAGES, symlinks=True, dirs_exist_ok=True)
        shutil.rmtree(LEGACY_PACKAGES)
    (SITE_PACKAGES / "bin").mkdir(exist_ok=True)
    BIN.mkdir(exist_ok=True)
    PYTHON.symlink_to(base)
    for name in ("python3", VERSIONED_NAME):
        (BIN / name).symlink_to("python")
    (ROOT / "lib64").symlink_to("lib")
    for name in ("pip", "pip3"):
        write_script(BIN / name, PIP_SCRIPT)
    (BIN / "activate").write_text("# The environment is always active.\n")
    (SITE_PACKAGES / "zz_whisp.pth").write_text(NODE_LIBRARIES)
    (SITE_PACKAGES / "sitecustomize.py").write_text(LEGACY_SITECUSTOMIZE)
    LEGACY_PACKAGES.symlink_to(SITE_PACKAGES.relative_to(ROOT.parent))


def write_script(path: Path, text: str) -> None:
    """An installed program of that name stays."""
    if not os.path.lexists(path):
        path.write_text(text)
        path.chmod(0o755)


def configure(*, sees_host_packages: bool) -> None:
    """Writes pyvenv.cfg. Code may fall back on the host's packages, but pip must not count them as installed."""
    lines = [f"include-system-site-packages = {str(sees_host_packages).lower()}"]
    # Without `home`, Python follows the links to find its standard library. From 3.14, it requires the key.
    if sys.version_info[1] >= 14:
        lines.append(f"home = {os.path.dirname(os.readlink(PYTHON))}")
    path, text = ROOT / "pyvenv.cfg", "\n".join([*lines, ""])
    if not path.exists() or path.read_text() != text:
        path.write_text(text)


def installed_versions() -> dict[str, str]:
    found = metadata.distributions(path=[str(SITE_PACKAGES)])
    return {normalize(each.metadata["Name"]): each.version for each in found if each.metadata["Name"]}


def normalize(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def publish_scripts() -> None:
    """Lets the installed programs find their interpreter on PATH, and links them for nodes of release 0.3.0."""
    legacy = SITE_PACKAGES / "bin"
    shebang = os.fsencode(f"#!{PYTHON}")
    for script in [path for path in BIN.iterdir() if path.is_file() and not path.is_symlink()]:
        with script.open("rb") as file:
            body = file.read() if file.readline(1024).startswith(shebang) else None
        if body is not None:
            script.write_bytes(b"#!/usr/bin/env python3\n" + body)
        if not os.path.lexists(legacy / script.name):
            (legacy / script.name).symlink_to(os.path.relpath(script, legacy))


def compile_new_modules() -> None:
    """Writes bytecode that is checked by hash, so that it survives unpacking but not a patch of its source."""
    sources: list[str] = []
    for directory, children, names in os.walk(SITE_PACKAGES):
        # Tests are half of some packages, and are rarely imported.
        children[:] = [name for name in children if name not in ("tests", "__pycache__")]
        sources.extend(os.path.join(directory, name) for name in names if name.endswith(".py"))
    new = [path for path in sources if not os.path.exists(importlib.util.cache_from_source(path))]
    if not new:
        return
    mode = py_compile.PycInvalidationMode.CHECKED_HASH
    compile_file = partial(compileall.compile_file, quiet=2, invalidation_mode=mode)
    with ProcessPoolExecutor(min(len(os.sched_getaffinity(0)), 4)) as pool:
        list(pool.map(compile_file, new, chunksize=32))
