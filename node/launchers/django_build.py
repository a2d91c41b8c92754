"""Executes the build steps of a Django project that depend on its settings.

Usage: python django_build.py MANAGE_PY static [PUBLIC]   collectstatic, and a copy for the node to serve from PUBLIC
       python django_build.py MANAGE_PY sqlite            migrate, if every database is an SQLite file of the project

Both also compile the project's packages to bytecode. Must run on Python 3.8.
"""

from __future__ import annotations

import compileall
import os
import py_compile
import runpy
import shutil
import sys
import tempfile
from importlib import import_module
from pathlib import Path
from typing import Any

PROJECT = Path(os.environ["VIRTUAL_ENV"]).parent


def collect_static(settings: Any, manage: Path, public: Path | None) -> None:
    if not import_module("django.apps").apps.is_installed("django.contrib.staticfiles"):
        return
    if not settings.STATIC_ROOT:
        settings.STATIC_ROOT = tempfile.mkdtemp()
        import_module("django.contrib.staticfiles.storage").staticfiles_storage._setup()
    storage = import_module("django.contrib.staticfiles.storage").staticfiles_storage
    if not isinstance(storage, import_module("django.core.files.storage").FileSystemStorage):
        print("warning: the static files are stored remotely; to upload them, run collectstatic with --build")
        return
    if os.environ.get("DISABLE_COLLECTSTATIC", "").lower() in ("", "0", "false"):
        collect_into(storage)
    else:
        print("collectstatic is skipped, because DISABLE_COLLECTSTATIC is set.")

    collected, url = Path(storage.location), str(settings.STATIC_URL)
    if public is None or "//" in url or not collected.is_dir():
        return
    if any(next(collected.rglob(name), None) for name in (manage.name, "settings.py", "wsgi.py")):
        print("warning: the static files are not served, because STATICFILES_DIRS or STATIC_ROOT has the source code")
        return
    shutil.copytree(collected, public / url.strip("/"), dirs_exist_ok=True)


def collect_into(storage: Any) -> None:
    """Keeps the entries of a committed manifest, because their sources may be the output of a build elsewhere."""
    committed = dict(storage.hashed_files) if hasattr(storage, "save_manifest") else {}
    import_module("django.core.management").call_command("collectstatic", interactive=False)
    present = {name: hashed for name, hashed in committed.items() if storage.exists(hashed)}
    if present:
        storage.hashed_files = {**present, **storage.hashed_files}
        storage.save_manifest()


def migrate_sqlite(settings: Any) -> None:
    def is_own_file(database: dict[str, Any]) -> bool:
        return database.get("ENGINE", "").endswith("sqlite3") and PROJECT in Path(database["NAME"]).resolve().parents

    if settings.DATABASES and all(map(is_own_file, settings.DATABASES.values())):
        import_module("django.core.management").call_command("migrate", interactive=False, run_syncdb=True, verbosity=0)
        print("Created the tables of the SQLite database.")


def compile_packages(parent: Path) -> None:
    """Spares each start the compilation. The bytecode is checked by hash, because unpacking changes timestamps."""
    for marker in parent.glob("*/__init__.py"):
        compileall.compile_dir(marker.parent, quiet=2, invalidation_mode=py_compile.PycInvalidationMode.CHECKED_HASH)


def load_settings(manage: Path) -> Any:
    """Runs manage.py with a command that does nothing, because only that script knows how to find the settings."""
    sys.argv, sys.path[0] = [str(manage), "version"], str(manage.parent)
    print("Django", end=" ")
    try:
        runpy.run_path(str(manage), run_name="__main__")
    except SystemExit as stop:
        if stop.code:
            raise
    import_module("django").setup()
    return import_module("django.conf").settings


def main(manage: Path, operation: str, public: str | None = None) -> None:
    if public:
        # The app needs its static directory even if nothing is copied into it.
        (PROJECT / public).mkdir(exist_ok=True)
        (PROJECT / public / ".keep").touch()
    compile_packages(manage.parent)
    settings = load_settings(manage)
    if operation == "static":
        collect_static(settings, manage, PROJECT / public if public else None)
    else:
        migrate_sqlite(settings)


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve(), *sys.argv[2:])
