"""Describes what an action has raised, or returned in place of JSON.

Imported by `launcher.py`. Must run on Python 3.8.
"""

from __future__ import annotations

import itertools
import os
import re
import sys
import traceback

# The node masks a cause (`error_mask.rs`).
MAX_MESSAGE = 300
MAX_NESTED = 8
# A search for compiled modules visits at most this many directories.
MAX_DIRECTORIES = 5000
JSON_SCALARS = (str, int, float, type(None))


def summarize(error: BaseException, folder: str, limit: int | None = None) -> str:
    """The type and message of `error`, and its innermost location among the action's own files in `folder`."""
    places = [(frame.f_code.co_filename, line) for frame, line in traceback.walk_tb(error.__traceback__)]
    if isinstance(error, SyntaxError) and error.filename and error.lineno:
        places.append((error.filename, error.lineno))
    # The excerpt of a syntax error is indented.
    summary = next(text for text in traceback.format_exception_only(type(error), error) if not text.startswith(" "))
    summary = summary.strip().encode("utf-8", "backslashreplace").decode()
    # Only in a cause does the node recognize a secret that has been cut.
    if limit is not None and len(summary) > limit:
        summary = summary[:limit] + "…"
    for file, line in reversed(places):
        if file.startswith(folder + os.sep) and "-packages/" not in file:
            return f"{summary} ({os.path.relpath(file, folder)}, line {line})"
    return summary


def cause_of(error: BaseException, folder: str) -> str:
    """Summarizes `error`, the exceptions that have led to it, and the members of an exception group."""
    chain = [error]
    for link in chain:
        earlier = link.__cause__ if link.__suppress_context__ else link.__context__
        # An exception's own `__getattr__` may raise anything.
        members = getattr(link, "exceptions", None) if hasattr(type(link), "exceptions") else None
        for nested in (earlier, *(members if isinstance(members, tuple) else ())):
            is_new = all(nested is not known for known in chain)
            if isinstance(nested, BaseException) and is_new and len(chain) <= MAX_NESTED:
                chain.append(nested)
    return "; caused by ".join(summarize(link, folder, MAX_MESSAGE) for link in chain)


def other_python(error: BaseException, folder: str) -> str | None:
    """Returns the remedy if `error` is a failed import, and `folder` has a module that only another Python can load."""
    if not isinstance(error, ImportError):
        return None
    major, minor = sys.version_info[:2]
    for directory, _, names in itertools.islice(os.walk(folder), MAX_DIRECTORIES):
        for name in sorted(names):
            found = re.fullmatch(r"([^.]+)\.cpython-3(\d+)\w*-.+\.so", name)
            if found is None or any(other.startswith(f"{found[1]}.cpython-{major}{minor}") for other in names):
                continue
            path = os.path.relpath(os.path.join(directory, name), folder)
            return (
                f"'{path}' was compiled for Python 3.{found[2]}, but the action runs on {major}.{minor}: deploy it "
                f"with --kind python:3.{found[2]}, or list its packages in requirements.txt to have them installed."
            )
    return None


def explain_unserializable(result: object, error: Exception) -> str:
    """The error for the caller. `error` is what encoding `result` has raised."""
    try:
        found = find_unserializable(result, "result", [])
    except RecursionError:
        found = "it is nested too deeply"
    reason = found or f"{type(error).__name__}: {error}"
    return f"The result cannot be sent as JSON: {reason}.".encode("utf-8", "backslashreplace").decode()


def find_unserializable(value: object, path: str, ancestors: list[object]) -> str | None:
    if isinstance(value, float) and value - value != 0:
        return f"{path} is the float {float(value)}; return None in its place"
    if isinstance(value, JSON_SCALARS):
        return None
    if not isinstance(value, (dict, list, tuple)):
        return f"{path} has the type {type_name(value)}"
    if any(value is ancestor for ancestor in ancestors):
        return f"{path} is a circular reference"
    for key, member in value.items() if isinstance(value, dict) else enumerate(value):
        if not isinstance(key, JSON_SCALARS):
            return f"{path} has a key of the type {type_name(key)}"
        found = find_unserializable(member, f"{path}[{key!r}]", [*ancestors, value])
        if found is not None:
            return found
    return None


def type_name(value: object) -> str:
    kind = type(value)
    return kind.__qualname__ if kind.__module__ == "builtins" else f"{kind.__module__}.{kind.__qualname__}"
