"""An in-memory `whisp_state` for unit tests, which import it because it is in their directory.

`reset()` empties the store. Keys expire by `time.time()`, so a patched clock applies.
"""

from __future__ import annotations

import itertools
import json
import os
import re
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple, TypeVar

if os.environ.get("__OW_STATE_URL"):
    raise RuntimeError("The in-memory state client is for tests, but deployed code has imported it.")

_KEY = re.compile(r"(?!\.\.?\Z)[\w.-]{1,1024}", re.ASCII)
_MAX_VALUE_BYTES = 1 << 20
_MAX_OPERATIONS = 32
_MAX_TTL_SECONDS = 365 * 24 * 3600

_T = TypeVar("_T")
Operation = dict[str, Any]


class StateError(Exception):
    def __init__(self, message: str, status: int = 0, in_doubt: bool = False) -> None:
        super().__init__(message)
        self.status = status
        self.in_doubt = in_doubt


class ConditionFailedError(StateError):
    pass


class Entry(NamedTuple):
    bytes: bytes
    etag: str
    expires: float | None

    @property
    def text(self) -> str:
        return self.bytes.decode()


class BatchResult(NamedTuple):
    etag: str
    deleted: int
    values: list[int]


_store: dict[str, Entry] = {}
_revisions = itertools.count(1)
_lock = threading.RLock()


def reset() -> None:
    _store.clear()


class State:
    """The `options` are `ttl`, `if_match` and `if_none_match`."""

    def get(self, key: str) -> str | None:
        entry = _find(key)
        return entry.text if entry else None

    def get_bytes(self, key: str) -> bytes | None:
        entry = _find(key)
        return entry.bytes if entry else None

    def get_json(self, key: str) -> Any:
        entry = _find(key)
        return json.loads(entry.text) if entry else None

    def get_entry(self, key: str) -> Entry | None:
        return _find(key)

    def put(self, key: str, value: str | bytes, **options: Any) -> str:
        return _write({"op": "put", "key": key, "value": value}, options).etag

    def put_json(self, key: str, value: object, **options: Any) -> str:
        return self.put(key, json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":")), **options)

    def delete(self, key: str, **options: Any) -> bool:
        return _write({"op": "delete", "key": key}, options).deleted == 1

    def increment(self, key: str, by: int = 1, **options: Any) -> int:
        return _write({"op": "increment", "key": key, "by": by}, options).values[0]

    def update(self, key: str, change: Callable[[Any], _T], *, ttl: int | None = None) -> _T:
        with _lock:
            entry = _find(key)
            value = change(None if entry is None else json.loads(entry.text))
            if value is None:
                raise TypeError("The function that is passed to update must return the new value.")
            self.put_json(key, value, ttl=ttl)
            if entry and ttl is None:
                _store[key] = _store[key]._replace(expires=entry.expires)
            return value

    def list(self, prefix: str = "") -> Iterator[str]:
        if not re.fullmatch(r"[\w.-]{0,1024}", prefix, re.ASCII):
            raise StateError("A prefix has only letters, digits, '-', '_' or '.'.", 400)
        yield from (key for key in sorted(_store) if key.startswith(prefix) and _find(key))

    def batch(self, operations: Iterable[Operation]) -> BatchResult:
        with _lock:
            return _commit([*operations])


state = State()


def _find(key: str) -> Entry | None:
    if not _KEY.fullmatch(key):
        raise StateError("A key must have 1 to 1024 letters, digits, '-', '_' or '.'.", 400)
    entry = _store.get(key)
    return entry if entry and (entry.expires is None or entry.expires > time.time()) else None


def _write(operation: Operation, options: dict[str, Any]) -> BatchResult:
    if unknown := options.keys() - {"ttl", "if_match", "if_none_match"}:
        raise TypeError(f"There is no option '{unknown.pop()}'.")
    return state.batch([{**operation, **options}])


def _commit(operations: list[Operation]) -> BatchResult:
    """Applies all operations or none."""
    if not 0 < len({each["key"] for each in operations}) == len(operations) <= _MAX_OPERATIONS:
        raise StateError(f"A batch has 1 to {_MAX_OPERATIONS} operations, on distinct keys.", 400)
    for each in operations:
        _check_condition(each)
    etag = f'"{next(_revisions)}"'
    changes = [(each["op"], each["key"], _outcome(each, etag)) for each in operations]
    if sum(len(entry.bytes) for op, _, entry in changes if entry and op == "put") > _MAX_VALUE_BYTES:
        raise StateError("Values are limited to 1 MB.", 413)
    deleted = sum(1 for op, key, _ in changes if op == "delete" and _find(key))
    for _, key, entry in changes:
        if entry:
            _store[key] = entry
        else:
            _store.pop(key, None)
    return BatchResult(etag, deleted, [int(entry.text) for op, _, entry in changes if entry and op == "increment"])


def _check_condition(operation: Operation) -> None:
    entry = _find(operation["key"])
    for name in operation.keys() & {"if_match", "if_none_match"}:
        if not isinstance(operation[name], str):
            raise TypeError(f"{name} must be an ETag or '*'.")
        matches = entry is not None and operation[name].strip('"') in ("*", entry.etag.strip('"'))
        if matches != (name == "if_match"):
            raise ConditionFailedError(f"The condition on '{operation['key']}' failed.", 412)


def _outcome(operation: Operation, etag: str) -> Entry | None:
    """Returns what the key holds afterwards."""
    entry, expires = _find(operation["key"]), _expiry(operation.get("ttl"))
    if operation["op"] == "check":
        return entry
    if operation["op"] == "delete":
        return None
    if operation["op"] == "put":
        value = operation["value"]
        if not isinstance(value, (str, bytes, bytearray, memoryview)):
            raise TypeError("A value must be str or bytes.")
        return Entry(value.encode() if isinstance(value, str) else bytes(value), etag, expires)
    if operation["op"] == "increment":
        by, entry = operation.get("by", 1), entry or Entry(b"0", etag, expires)
        if not isinstance(by, int):
            raise TypeError("An increment must be an integer.")
        if not re.fullmatch(rb"-?\d+", entry.bytes):
            raise StateError(f"The value of '{operation['key']}' is not an integer.", 409)
        return Entry(b"%d" % (int(entry.bytes) + by), etag, entry.expires)
    raise StateError("An operation is one of put, increment, delete and check.", 400)


def _expiry(ttl: object) -> float | None:
    if ttl is None:
        return None
    if not isinstance(ttl, int) or ttl < 1:
        raise TypeError("The ttl must be a whole number of seconds, at least 1.")
    if ttl > _MAX_TTL_SECONDS:
        raise StateError("The ttl is limited to 365 days.", 400)
    return time.time() + ttl
