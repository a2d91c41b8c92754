"""Installs and builds the Python project in the working directory. What it leaves there becomes the action's code.

Usage: python build.py PLAN       PLAN: a JSON file, `Plan` in `builds.rs`

`whisp run-build` starts it in a sandbox of its own. Must run on Python 3.8.
"""

from __future__ import annotations

import importlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from importlib import metadata
from pathlib import Path
from typing import Any

from install_requirements import PACKAGES, REQUIREMENTS, compile_packages, is_bundled, pip_install
from whisp_layout import find_directory

SERVERS = {"asgi": ["uvicorn", "websockets"], "wsgi": ["gunicorn"]}
# Lockfiles that are not read, and the commands that convert them.
EXPORTS = {
    "poetry.lock": "poetry export --output requirements.txt",
    "pdm.lock": "pdm export --prod --output requirements.txt",
    "Pipfile.lock": "pipenv requirements > requirements.txt",
}


def install(target: Path, arguments: list[str], variables: dict[str, str], shown: str) -> None:
    print(f"$ pip install {shown}", flush=True)
    # pip would compare the packages with those of the host.
    if not pip_install(["--no-compile", "--no-warn-conflicts", f"--target={target}", *arguments], variables):
        sys.exit(f"`pip install {shown}` failed")


def install_dependencies(target: Path, variables: dict[str, str]) -> None:
    """Installs from the first of requirements.txt, uv.lock and pyproject.toml."""
    if Path("requirements.txt").is_file():
        if not is_bundled(Path.cwd()):
            install(target, [REQUIREMENTS], variables, "-r requirements.txt")
        return
    if Path("uv.lock").is_file():
        install(target, ["--no-deps", f"--requirement={export_uv_lock(variables)}"], variables, "(from uv.lock)")
        return
    for lockfile, command in EXPORTS.items():
        if Path(lockfile).is_file():
            sys.exit(f"{lockfile} is not supported; convert it with `{command}`")
    dependencies = project_dependencies() if Path("pyproject.toml").is_file() else []
    if dependencies:
        install(target, ["--", *dependencies], variables, "(from pyproject.toml)")


def export_uv_lock(variables: dict[str, str]) -> Path:
    """Returns a requirements file with the locked versions."""
    tools = Path(tempfile.mkdtemp())
    install(tools, ["uv<1"], variables, "uv")
    exported = tools / "requirements.txt"
    command = [str(tools / "bin/uv"), "export", "--quiet", "--frozen", "--no-dev", "--no-emit-project", "--no-editable"]
    command += ["--no-cache", f"--python={sys.executable}", f"--output-file={exported}"]
    run(command, dict(os.environ), "uv export")
    # pip checks the hashes of all packages or of none, and directories and repositories have none.
    lines = exported.read_text(encoding="utf-8").splitlines()
    if any(line[:1] not in " #" and not line.endswith("\\") for line in lines):
        run([*command, "--no-hashes"], dict(os.environ), "uv export --no-hashes")
    return exported


def project_dependencies() -> list[str]:
    try:
        toml = importlib.import_module("tomllib" if sys.version_info[1] >= 11 else "pip._vendor.tomli")
        document = toml.loads(Path("pyproject.toml").read_text(encoding="utf-8-sig"))
    except (ImportError, ValueError) as error:
        sys.exit(f"cannot read pyproject.toml: {error}")
    project = document.get("project", {})
    has_poetry_table = "dependencies" in document.get("tool", {}).get("poetry", {})
    dependencies = project.get("dependencies", None if has_poetry_table else [])
    if "dependencies" in project.get("dynamic", []) or not isinstance(dependencies, list):
        sys.exit("pyproject.toml has no list `dependencies` under [project]; add it, or a requirements.txt")
    return [str(dependency) for dependency in dependencies]


def install_servers(names: list[str], target: Path, variables: dict[str, str]) -> None:
    """Adds the packages `names` unless the project has them, and changes none of the project's."""
    missing = [name for name in names if not (target / name).is_dir() and not Path(name).is_dir()]
    if not missing:
        return
    scratch = Path(tempfile.mkdtemp())
    constraints, added = scratch / "constraints.txt", scratch / "packages"
    installed = metadata.distributions(path=[str(target)])
    constraints.write_text("".join(f"{found.metadata['Name']}=={found.version}\n" for found in installed))
    install(added, [f"--constraint={constraints}", *missing], variables, " ".join(missing))
    for file in [path for path in added.rglob("*") if path.is_file()]:
        destination = target / file.relative_to(added)
        if not destination.exists():
            destination.parent.mkdir(parents=True, exist_ok=True)
            shutil.move(str(file), destination)


def make_scripts_portable(directory: Path) -> None:
    """pip writes the interpreter's path into scripts, but another node may have it elsewhere."""
    written = os.fsencode(f"#!{sys.executable}\n")
    portable = os.fsencode(f"#!/usr/bin/env {Path(sys.executable).name}\n")
    for script in [path for path in directory.glob("*") if path.is_file()]:
        content = script.read_bytes()
        if content.startswith(written):
            script.write_bytes(portable + content[len(written) :])


def run(command: list[str], environment: dict[str, str], shown: str) -> None:
    print(f"$ {shown}", flush=True)
    status = subprocess.run(command, env=environment, check=False).returncode
    if status != 0:
        sys.exit(f"`{shown}` failed with exit code {status}")


def run_build_command(command: str, target: Path, variables: dict[str, str]) -> None:
    # `python` is the kind's interpreter, whatever the host calls so.
    aliases = Path(tempfile.mkdtemp())
    for name in ("python", "python3"):
        (aliases / name).symlink_to(sys.executable)
    environment = {**os.environ, **variables, "HOME": "/tmp", "PYTHONDONTWRITEBYTECODE": "1"}
    environment["PATH"] = os.pathsep.join([str(target / "bin"), str(aliases), environment["PATH"]])
    # A command such as Django's `collectstatic` imports the app, and with it the state client.
    client = os.path.join(os.path.dirname(os.path.abspath(__file__)), "python")
    environment["PYTHONPATH"] = os.pathsep.join(filter(None, [variables.get("PYTHONPATH"), str(target), client]))
    run(["/bin/sh", "-c", command], environment, command)


def keep_only(served: Path) -> None:
    """Removes everything but the directory that a static site serves."""
    shutil.rmtree(PACKAGES, ignore_errors=True)
    for depth, kept in enumerate(served.parts):
        for path in [path for path in Path(*served.parts[:depth]).iterdir() if path.name != kept]:
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path)
            else:
                path.unlink()


def main(plan: dict[str, Any]) -> None:
    app, variables = plan.get("app") or {}, dict(plan["env"])
    if not app:
        os.chdir(find_directory(os.getcwd()))
    target = Path.cwd() / PACKAGES
    # Only the launcher of plain actions activates a virtualenv.
    if not target.exists() and (app or not Path("virtualenv").exists()):
        install_dependencies(target, variables)
    install_servers(SERVERS.get(app.get("form", ""), []), target, variables)
    make_scripts_portable(target / "bin")
    if plan.get("command"):
        run_build_command(plan["command"], target, variables)
    served = app.get("static", {}).get("dir")
    if served is not None and not Path(served).is_dir():
        sys.exit(f"the build did not create the directory '{served}'; set the app's static directory to its output")
    if app.get("form") == "static":
        keep_only(Path(served))
    elif target.is_dir():
        compile_packages(target, target)


if __name__ == "__main__":
    main(json.loads(Path(sys.argv[1]).read_text(encoding="utf-8")))
