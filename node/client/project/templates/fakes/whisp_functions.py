"""A fake `whisp_functions` for unit tests, which import it because it is in their directory.

`calls` lists what the code has called. `define(name, main)` says what `call` runs, and `reset()` forgets both. Started
and delayed calls wait, and never run.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

if os.environ.get("__OW_FUNCTIONS_URL") or os.environ.get("__OW_STATE_URL"):
    raise RuntimeError("The fake functions client is for tests, but deployed code has imported it.")

_NAME = re.compile(r"(?:/\w[\w@ .&-]*/)?(?:\w[\w@ .&-]*/)?\w[\w@ .&-]*", re.ASCII)


class CallError(Exception):
    def __init__(self, message: str, status: int = 0, activation_id: str | None = None, in_doubt: bool = False) -> None:
        super().__init__(message)
        self.status = status
        self.activation_id = activation_id
        self.in_doubt = in_doubt


class FunctionError(CallError):
    def __init__(self, message: str, status: int = 502, activation_id: str | None = None, result: Any = None) -> None:
        super().__init__(message, status, activation_id)
        self.result = result


@dataclass
class Call:
    activation_id: str
    method: str
    name: str
    args: dict[str, Any]
    options: dict[str, Any]
    cancelled: bool = False
    """Also if a later call with its `key` has replaced it."""


calls: list[Call] = []
_definitions: dict[str, Callable[[Any], Any]] = {}
_results: dict[str, Any] = {}


def define(name: str, main: Callable[[Any], Any]) -> None:
    _definitions[name] = main


def reset() -> None:
    calls.clear()
    _definitions.clear()
    _results.clear()


class Functions:
    """The `options` are `idempotency_key`, and `ordering_key` or, for `delay`, `seconds`, `at` and `key`."""

    def call(self, name: str, args: Mapping[str, Any] | None = None, **options: Any) -> Any:
        if name not in _definitions:
            raise CallError(f"{name}: The test has not defined this function.", 404)
        call = _accept("call", name, args, options)
        if call.activation_id not in _results:
            try:
                result = _definitions[name](_copy(call.args))
            except Exception as error:  # noqa: BLE001
                result = {"error": str(error)}
            _results[call.activation_id] = {} if result is None else result
        result = _copy(_results[call.activation_id])
        if isinstance(result, dict) and "error" in result:
            raise FunctionError(f"{name} failed: {result['error']}", 502, call.activation_id, result)
        return result

    def start(self, name: str, args: Mapping[str, Any] | None = None, **options: Any) -> str:
        return _accept("start", name, args, options).activation_id

    def delay(self, name: str, args: Mapping[str, Any] | None = None, **options: Any) -> str:
        seconds, at = options.get("seconds"), options.get("at")
        has_seconds = at is None and isinstance(seconds, (int, float)) and seconds >= 0
        if not (has_seconds or (seconds is None and isinstance(at, datetime) and at.utcoffset() is not None)):
            raise TypeError("A delayed call needs either `seconds`, at least 0, or `at`, a datetime with a time zone.")
        return _accept("delay", name, args, options).activation_id

    def cancel(self, activation_id: str) -> bool:
        if not re.fullmatch(r"[0-9a-f]{32}", activation_id):
            raise TypeError("An activation ID has 32 hexadecimal digits.")
        return _cancel(lambda call: call.activation_id == activation_id)

    def cancel_delayed(self, name: str, key: str) -> bool:
        _check_key(key)
        return _cancel(lambda call: call.name == name and call.options.get("key") == key and not call.cancelled)


functions = Functions()


def _accept(method: str, name: str, args: Mapping[str, Any] | None, options: dict[str, Any]) -> Call:
    """Returns the first call for a repeat."""
    if not _NAME.fullmatch(name):
        raise TypeError(f"'{name}' is not the name of a function.")
    if not (args is None or isinstance(args, Mapping)):
        raise TypeError("The arguments must be a dict.")
    known = {"seconds", "at", "key"} if method == "delay" else {"ordering_key"}
    if unknown := options.keys() - known - {"idempotency_key"}:
        raise TypeError(f"There is no option '{unknown.pop()}'.")
    options = {option: value for option, value in options.items() if value is not None}
    for option in options.keys() - {"seconds", "at"}:
        _check_key(options[option])

    call = Call(os.urandom(16).hex(), method, name, _copy(dict(args or {})), options)
    for first in calls if "idempotency_key" in options else ():
        if (first.name, first.options.get("idempotency_key")) == (name, options["idempotency_key"]):
            if (first.args, first.options) == (call.args, options):
                return first
            raise CallError(f"{name}: The idempotency key was used for another request.", 422, first.activation_id)
    if "key" in options:
        functions.cancel_delayed(name, options["key"])
    calls.append(call)
    return call


def _cancel(matches: Callable[[Call], bool]) -> bool:
    for call in calls:
        if call.method != "call" and matches(call):
            call.cancelled = True
            return True
    return False


def _check_key(key: object) -> None:
    if not isinstance(key, str) or not key:
        raise TypeError("A key must be a string that is not empty.")


def _copy(value: object) -> Any:
    return json.loads(json.dumps(value, allow_nan=False))
