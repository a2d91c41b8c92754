"""Finds a Python action's entry point among its files, and builds its module search path.

Imported by `launcher.py`. Must run on Python 3.8.
"""

from __future__ import annotations

import glob
import importlib
import os
import re
import site
import sys
from importlib.machinery import FrozenImporter, PathFinder

# The name that OpenWhisk's runtime gives the action's module. Worker processes import it by this name.
SOURCE = "main__.py"
ENTRY_POINTS = ("exec", "__main__.py", SOURCE)

# The virtual environment that a build creates.
BUILT_ENVIRONMENT = ".whisp-venv"
# Packages that were installed without one. Beside one, this is a link to its packages.
REQUIREMENTS = ".whisp-packages"


class LayoutError(Exception):
    """The files do not form an action. The messages are those of OpenWhisk's runtime."""


def find_directory(root: str) -> str:
    """Returns `root`, or its only subdirectory if the archive was made from a folder instead of the folder's files."""
    names = os.listdir(root)
    if any(name in names and os.path.isfile(os.path.join(root, name)) for name in ENTRY_POINTS):
        return root
    paths = [os.path.join(root, name) for name in names if name != "__MACOSX" and not name.startswith(".")]
    directories = [path for path in paths if os.path.isdir(path) and not os.path.islink(path)]
    return directories[0] if len(directories) == 1 else root


def link_source(main: str) -> str:
    """Makes `main__.py` in the working directory refer to the action's source. Returns the entry function's name."""
    has_program = os.path.isfile("exec") and is_program("exec")
    if has_program and os.path.isfile(SOURCE):
        return precompiled_main() or main
    candidates = ENTRY_POINTS[1:] if has_program else ENTRY_POINTS
    name = next(filter(os.path.isfile, candidates), None)
    if name is None:
        raise LayoutError("Zip file does not include main__")
    if name != SOURCE:
        if os.path.lexists(SOURCE):
            os.replace(name, SOURCE)
        else:
            # Renaming would copy the file into the overlay's writable layer, which counts as memory.
            os.symlink(name, SOURCE)
    return main


def original_path(source: str) -> str:
    """Returns the path of `main__.py` with the name that its author gave it. That file need not exist."""
    name = os.readlink(source) if os.path.islink(source) else os.environ.get("__WHISP_SOURCE", "")
    return os.path.join(os.path.dirname(source), name) if name.endswith(".py") else source


def is_program(path: str) -> bool:
    """Tells a binary or a shell script from Python source."""
    with open(path, "rb") as file:
        line = file.readline(256)
    return line.startswith(b"\x7fELF") or (line.startswith(b"#!") and b"python" not in line)


def precompiled_main() -> str | None:
    """Returns the entry function that the `-compile` option of OpenWhisk's image wrote into its request loop."""
    if not os.path.isfile("exec__.py"):
        return None
    with open("exec__.py", encoding="utf-8", errors="replace") as file:
        found = re.search(r"^from main__ import (\w+) as main\b", file.read(), re.MULTILINE)
    return found[1] if found else None


def set_search_path(root: str, directory: str, pinned: frozenset[str], launchers: str) -> None:
    """Sets `sys.path` for the action in `directory`, which is `root` or its subdirectory.

    The order is: the action, PYTHONPATH, its virtualenv, its requirements, the standard library, its build's
    environment, the stock libraries, the host's packages, and Whisp's clients, which are among the `launchers`. Modules
    that are already loaded give way to the action's, except those in `pinned`.
    """
    given, standard, host = split_search_path(sys.path)
    built = activate_built_environment(root)
    initial = list(sys.path)
    activate_virtualenv(os.path.join(directory, "virtualenv"))
    for parent in dict.fromkeys((directory, root)):
        is_link_to_built = bool(built) and parent == root
        if not is_link_to_built and os.path.isdir(os.path.join(parent, REQUIREMENTS)):
            site.addsitedir(os.path.join(parent, REQUIREMENTS))
    packages = [path for path in sys.path if path not in initial]
    stock = [os.environ["__WHISP_LIBRARIES"]] if os.environ.get("__WHISP_LIBRARIES") else []
    client = os.path.join(launchers, "python")
    sys.path[:] = dict.fromkeys([directory, *given, *packages, *standard, *built, *stock, *host, client])
    unload_shadowed([directory, *packages], pinned)

    # An interpreter that the action starts needs the same libraries. That of the build's environment finds them itself.
    is_own_interpreter = sys.prefix == os.path.join(root, BUILT_ENVIRONMENT)
    inherited = [] if is_own_interpreter else [path for path in (*built, *stock) if os.path.isdir(path)]
    os.environ["PYTHONPATH"] = os.pathsep.join([*given, *packages, *inherited, client])


def activate_built_environment(root: str) -> list[str]:
    """Enters the virtual environment of the action's build, if there is one. Returns its part of `sys.path`."""
    prefix = os.path.join(root, BUILT_ENVIRONMENT)
    if sys.prefix == prefix:
        return split_search_path(sys.path)[2]
    if not os.path.isdir(prefix):
        return []
    # The action was forked from the base interpreter. Outside a sandbox, the environment's link to that is broken.
    program = os.path.join(prefix, "bin", "python")
    if os.path.exists(program):
        sys.prefix = sys.exec_prefix = prefix
        sys.executable = program
    initial = list(sys.path)
    for path in site_packages(prefix):
        site.addsitedir(path)
    return [path for path in sys.path if path not in initial]


def split_search_path(paths: list[str]) -> tuple[list[str], list[str], list[str]]:
    """Splits an interpreter's initial path into PYTHONPATH, the standard library and installed packages."""
    archive = f"/python{sys.version_info[0]}{sys.version_info[1]}.zip"
    start = next((index for index, path in enumerate(paths) if path.endswith(archive)), 0)
    end = start
    while end < len(paths) and not paths[end].endswith(("/site-packages", "/dist-packages")):
        end += 1
    return paths[:start], paths[start:end], paths[end:]


def activate_virtualenv(directory: str) -> None:
    """Adds a virtual environment's packages to `sys.path`, wherever and by whichever tool it was built."""
    if not os.path.isdir(directory):
        return
    scripts = [os.path.join(directory, name, "activate_this.py") for name in ("bin", "Scripts")]
    script = next(filter(os.path.isfile, scripts), None)
    packages = site_packages(directory)
    if script:
        with open(script, "rb") as file:
            exec(compile(file.read(), script, "exec", dont_inherit=True), {"__file__": script, "__name__": "__main__"})
    elif packages:
        # `python -m venv` writes no such script.
        os.environ["VIRTUAL_ENV"] = directory
        os.environ["PATH"] = os.path.join(directory, "bin") + os.pathsep + os.environ.get("PATH", os.defpath)
    else:
        raise LayoutError("Invalid virtualenv. Zip file does not include 'activate_this.py'.")
    # Scripts from Windows or from old releases of virtualenv compute a path that does not exist here.
    for path in packages:
        if path not in sys.path:
            site.addsitedir(path)


def site_packages(virtualenv: str) -> list[str]:
    """Returns the package directories for this Python version or, failing that, for any version."""
    own = f"python{sys.version_info[0]}.{sys.version_info[1]}"
    for pattern in (f"lib*/{own}", "lib*/python3*", "Lib"):
        found = sorted(glob.glob(os.path.join(glob.escape(virtualenv), pattern, "site-packages")))
        if found:
            # `lib64` is usually a link to `lib`.
            return list(dict.fromkeys(map(os.path.realpath, found)))
    return []


def unload_shadowed(directories: list[str], pinned: frozenset[str]) -> None:
    """Unloads the preloaded modules for which a new interpreter would import a file in `directories` instead."""
    names = {entry.partition(".")[0] for path in directories if os.path.isdir(path) for entry in os.listdir(path)}
    for name in names:
        if name not in sys.modules or name in pinned or name in sys.builtin_module_names:
            continue
        spec = PathFinder.find_spec(name, directories)
        # A directory without `__init__.py` has no origin, and never takes precedence over a module.
        if spec is None or spec.origin is None or FrozenImporter.find_spec(name):
            continue
        # A `.pth` file may have imported the action's own module already.
        if getattr(sys.modules[name], "__file__", None) != spec.origin:
            for loaded in [loaded for loaded in sys.modules if loaded.partition(".")[0] == name]:
                del sys.modules[loaded]


def stand_in_warnings(directory: str) -> list[str]:
    """Names each requirement for which imports get a stock library. `whisp` reads these lines after a failed build."""
    stock = os.environ.get("__WHISP_LIBRARIES", "")
    # A marker may exclude the requirement.
    listed = {normalize(re.split(r"[^\w.-]", line.strip())[0]) for line in requirements(directory) if ";" not in line}
    if not listed or not os.path.isdir(stock):
        return []
    earlier = sys.path[: sys.path.index(stock)]
    own = distributions(earlier)
    return [
        f"warning: {name} is not installed, so imports of it get the stock library, version {version}"
        for name, version in sorted(distributions([stock]).items())
        if name in listed and name not in own and PathFinder.find_spec(name, earlier) is None
    ]


def requirements(directory: str) -> list[str]:
    """Returns the entries of `requirements.txt` and `pyproject.toml`. Python 3.8 has no TOML parser."""
    lines = read_if_present(os.path.join(directory, "requirements.txt")).splitlines()
    project = read_if_present(os.path.join(directory, "pyproject.toml"))
    array = project and re.search(r"(?ms)^dependencies\s*=\s*\[(.*?)\]\s*(#[^\n]*)?$", project)
    if array:
        lines += [text for _, text in re.findall(r"""#.*|(["'])(.*?)\1""", array[1])]
    return lines


def read_if_present(path: str) -> str:
    if not os.path.isfile(path):
        return ""
    with open(path, encoding="utf-8-sig", errors="replace") as file:
        return file.read()


def distributions(directories: list[str]) -> dict[str, str]:
    """Returns the versions of the packages in `directories`. Importing `importlib.metadata` would delay the start."""
    entries = (entry for path in directories if os.path.isdir(path) for entry in os.listdir(path))
    releases = (entry[: -len(".dist-info")].rpartition("-") for entry in entries if entry.endswith(".dist-info"))
    return {normalize(name): version for name, _, version in releases}


def normalize(name: str) -> str:
    return name.lower().replace("-", "_").replace(".", "_")


def missing_stock_library(error: BaseException | None) -> str | None:
    """Returns the remedy if `error`, or an error that led to it, is the import of an absent stock library."""
    stock = os.environ.get("__WHISP_STOCK", "").split(",")
    seen = set()
    while error is not None and id(error) not in seen:
        if isinstance(error, ModuleNotFoundError) and error.name and error.name in stock:
            # The import system remembers absent directories, and this container may outlive the installation.
            importlib.invalidate_caches()
            return f"The stock library '{error.name}' is not installed: run `whisp runtimes install` on the node."
        seen.add(id(error))
        error = error.__cause__ or (None if error.__suppress_context__ else error.__context__)
    return None
