"""What the Python forms of apps share: loading the entry, and the settings of a server that only the node connects to.

Must run on Python 3.8.
"""

from __future__ import annotations

import importlib
import importlib.util
import os
import sys
import traceback
from typing import Any

import whisp_layout as layout

HOST = "127.0.0.1"
PORT = int(os.environ["PORT"])
# Longer than the node keeps an idle connection, so that it never sends a request into one that is being closed.
IDLE_TIMEOUT_SECONDS = 600
# A client's 64 KiB, and the headers that the node adds.
MAX_HEAD_BYTES = 80 << 10


class EntryError(SystemExit):
    """The entry is missing or has the wrong shape. Ends the process with a message instead of a traceback."""

    def __init__(self, cause: str) -> None:
        super().__init__(f"The app cannot start: {cause}")


def enter() -> None:
    """Replaces the launchers on the module search path with the app in the working directory."""
    here = os.path.dirname(os.path.abspath(__file__))
    sys.path[:] = [path for path in sys.path if path != here]
    layout.set_search_path(os.getcwd(), os.getcwd(), frozenset(("os", "sys")), here)


def require(package: str, form: str) -> Any:
    """Imports the server of a form, which is among the app's packages."""
    if importlib.util.find_spec(package) is None:
        raise EntryError(
            f"the form {form} needs the package {package}. Deploy with `whisp app deploy`, which installs it, "
            "or include it in the archive."
        )
    return importlib.import_module(package)


def load_application(entry: str, parameters: tuple[str, ...]) -> Any:
    """Loads `[FOLDER/]MODULE:ATTRIBUTE[()]`, which must be callable with `parameters`."""
    path, _, attribute = entry.partition(":")
    if not path or not attribute:
        raise EntryError(f"the entry '{entry}' must be MODULE:ATTRIBUTE, such as main:app.")
    folder, module = os.path.split(path[: -len(".py")] if path.endswith(".py") and os.path.isfile(path) else path)
    # A module in a package is imported with it, so that its relative imports work.
    while folder not in ("", ".") and os.path.isfile(os.path.join(folder, "__init__.py")):
        folder, package = os.path.split(folder)
        module = f"{package}.{module}"
    if folder:
        sys.path.insert(0, os.path.abspath(folder))
    is_factory = attribute.endswith("()")
    application = load(module, attribute[:-2] if is_factory else attribute)
    if is_factory:
        application = application()
    if not accepts(application, len(parameters)):
        hints = {0: f"To call a factory, name '{entry}()'.", 2: "Try the form wsgi.", 3: "Try the form asgi."}
        hint = next((f" {hint}" for count, hint in hints.items() if accepts(application, count)), "")
        raise EntryError(f"'{entry}' cannot be called with ({', '.join(parameters)}).{hint}")
    allow_localhost_names()
    return application


def allow_localhost_names() -> None:
    """Lets a Django project that allows this machine also answer as `APP.localhost`, which is the same machine."""
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    if settings is not None and settings.configured and {"localhost", "127.0.0.1"} & set(settings.ALLOWED_HOSTS):
        settings.ALLOWED_HOSTS = [*settings.ALLOWED_HOSTS, ".localhost"]


def load(module: str, attribute: str) -> Any:
    if not all(module.split(".")):
        raise EntryError(f"'{module}' is not the name of a module.")
    try:
        search_subfolder(module)
        found = importlib.import_module(module)
    except ModuleNotFoundError as error:
        if not f"{module}.".startswith(f"{error.name}."):
            raise
        raise EntryError(f"it has no module '{module}'.") from None
    for name in attribute.split("."):
        if not hasattr(found, name):
            raise EntryError(f"the module '{module}' has no attribute '{attribute}'.")
        found = getattr(found, name)
    return found


def search_subfolder(module: str) -> None:
    """As a last resort, lets `src.main` or `src.shop.main` import what is in `src`, if that is no regular package."""
    folders: list[str] = []
    for name in module.split(".")[:-1]:
        path = os.path.join(*folders, name)
        if not os.path.isdir(path) or os.path.isfile(os.path.join(path, "__init__.py")):
            break
        folders.append(name)
    if folders:
        # First, or `app/app.py` would take the place of its folder.
        importlib.import_module(".".join(folders))
        sys.path.append(os.path.abspath(os.path.join(*folders)))


def accepts(function: Any, count: int) -> bool:
    """Whether `function` can be called with `count` arguments, as far as that can be told."""
    import inspect

    try:
        inspect.signature(function, follow_wrapped=False).bind(*range(count))
    except TypeError:
        return False
    except ValueError:
        pass  # An extension module need not publish signatures.
    return True


def bad_gateway(request_id: str) -> bytes:
    """The body of the 502 for an exception, with the code that leads to it."""
    return f"Bad Gateway\ncode: {request_id}\n".encode()


def report(method: str, path: str) -> None:
    """Logs the exception that is being handled."""
    sys.stderr.write(f"{method} {path.encode('unicode_escape').decode()} failed:\n{traceback.format_exc()}")
