"""The key-value store of the namespace in which a Whisp action or app runs.

    from whisp_state import state

    state.put("greeting", "hello", ttl=3600)
    state.get("greeting")

It needs only `whisp_connections.py`, so that both can be copied into an image or an archive. Must run on Python 3.8.
"""

from __future__ import annotations

import base64
import json
import os
import re
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Literal, NamedTuple, TypedDict, TypeVar
from urllib.parse import quote

from whisp_connections import Pool, Reply, attempts, error_text, header, jitter

__all__ = ["BatchResult", "ConditionFailedError", "Entry", "Operation", "State", "StateError", "state"]

_KEY = re.compile(r"(?!\.\.?\Z)[\w.-]{1,1024}", re.ASCII)
_PREFIX = re.compile(r"[\w.-]{0,1024}", re.ASCII)
_MAX_KEY_LENGTH = 1024
_ETAG = re.compile(r'\*|\d+|"\d+"', re.ASCII)
# The start of the year 9999, in which the node reports the expiry of a permanent key.
_NEVER_MS = 253_370_764_800_000
# The node would close the connection during a longer upload, which could hide its response.
_MAX_BODY_BYTES = 2 << 20

_ATTEMPT_TIMEOUT_SECONDS = 10
_UPDATE_ATTEMPTS = 50
_MAX_UPDATE_DELAY_SECONDS = 0.25

_NO_ACCESS = (
    "This code has no access to state, because __OW_STATE_URL or __OW_STATE_TOKEN is not set. Either the action has "
    "`-a provide-state false`, or it is in another namespace's package and needs a binding with "
    "`-a provide-state true`."
)

# No condition. None is refused, so that the ETag of an absent key cannot make a write unconditional.
_UNSET: Any = object()
_WIRE_NAMES = {"if_match": "ifMatch", "if_none_match": "ifNoneMatch"}

_T = TypeVar("_T")


class StateError(Exception):
    """A request that failed.

    `status` is the HTTP status, or 0 if there was no response or this code has no access to state. `in_doubt` says
    whether this was a write that may have been applied nevertheless.
    """

    def __init__(self, message: str, status: int = 0, in_doubt: bool = False) -> None:
        super().__init__(f"{message} The write may have been applied." if in_doubt else message)
        self.status = status
        self.in_doubt = in_doubt


class ConditionFailedError(StateError):
    """A condition did not hold, so nothing was written. Its status is 412."""


class Entry(NamedTuple):
    bytes: bytes
    etag: str
    expires: float | None
    """Seconds since the epoch, or None if the key does not expire."""

    @property
    def text(self) -> str:
        return self.bytes.decode()


class _Target(TypedDict):
    op: Literal["put", "increment", "delete", "check"]
    key: str


class Operation(_Target, total=False):
    value: str | bytes
    by: int
    ttl: int | None
    if_match: str
    if_none_match: str


class BatchResult(NamedTuple):
    etag: str
    """The ETag of every key that was written."""
    deleted: int
    """How many of the deleted keys existed."""
    values: list[int]
    """The sums of the increments, in order."""


class State:
    """Blocking, and safe to use from several threads and after a fork.

    A key has 1 to 1,024 letters, digits, `-`, `_` or `.`. `ttl` is the whole seconds until a key expires; without it,
    the key never does. `if_match` is the ETag that the key must have, or "*" if it only has to exist. `if_none_match`
    is "*" if the key must be absent, or an ETag that it must not have.

    Every method raises `StateError`, or `TypeError` for an argument of the wrong type.
    """

    def get(self, key: str) -> str | None:
        """Returns the value as UTF-8 text, or None if the key is absent."""
        value = self.get_bytes(key)
        return None if value is None else value.decode()

    def get_bytes(self, key: str) -> bytes | None:
        reply = _request("GET", _path(key))
        return None if reply.status == 404 else reply.body

    def get_json(self, key: str) -> Any:
        text = self.get(key)
        return None if text is None else json.loads(text)

    def get_entry(self, key: str) -> Entry | None:
        """Returns the value with its ETag and expiry."""
        reply = _request("GET", _path(key))
        if reply.status == 404:
            return None
        expires_ms = int(header(reply.head, "x-key-expires-ms"))
        return Entry(reply.body, header(reply.head, "etag"), expires_ms / 1000 if expires_ms < _NEVER_MS else None)

    def put(
        self,
        key: str,
        value: str | bytes,
        *,
        ttl: int | None = None,
        if_match: str = _UNSET,
        if_none_match: str = _UNSET,
    ) -> str:
        """Returns the new ETag."""
        reply = _request("PUT", f"{_path(key)}?ttl={_ttl(ttl)}", _condition(if_match, if_none_match), _bytes(value))
        return header(reply.head, "etag")

    def put_json(
        self, key: str, value: object, *, ttl: int | None = None, if_match: str = _UNSET, if_none_match: str = _UNSET
    ) -> str:
        return self.put(key, _json(value), ttl=ttl, if_match=if_match, if_none_match=if_none_match)

    def delete(self, key: str, *, if_match: str = _UNSET, if_none_match: str = _UNSET) -> bool:
        """Returns whether the key existed."""
        return _request("DELETE", _path(key), _condition(if_match, if_none_match)).status != 404

    def increment(
        self, key: str, by: int = 1, *, ttl: int | None = None, if_match: str = _UNSET, if_none_match: str = _UNSET
    ) -> int:
        """Returns the sum. An absent key counts as 0, and only such a key gets `ttl`."""
        target = f"{_path(key)}?increment={_addend(by)}&ttl={_ttl(ttl)}"
        return int(_parse(_request("POST", target, _condition(if_match, if_none_match)))["value"])

    def update(self, key: str, change: Callable[[Any], _T], *, ttl: int | None = None) -> _T:
        """Replaces a JSON value with what `change` makes of it, and returns that. An absent key is passed as None.

        If another write comes between, `change` is called again, up to 50 times in all. Without `ttl`, the key keeps
        its expiry.
        """
        attempt = 0
        while True:
            attempt += 1
            entry = self.get_entry(key)
            value = change(None if entry is None else json.loads(entry.text))
            if value is None:
                raise TypeError("The function that is passed to update must return the new value.")
            if_match, if_none_match = (_UNSET, "*") if entry is None else (entry.etag, _UNSET)
            try:
                if ttl is None and entry is not None and entry.expires is not None:
                    _replace(key, _json(value), entry.etag, entry.expires)
                else:
                    self.put_json(key, value, ttl=ttl, if_match=if_match, if_none_match=if_none_match)
                return value
            except ConditionFailedError:
                if attempt == _UPDATE_ATTEMPTS:
                    raise
            time.sleep(jitter.uniform(0, min(2**attempt / 1000, _MAX_UPDATE_DELAY_SECONDS)))

    def list(self, prefix: str = "") -> Iterator[str]:
        """Yields the keys that begin with `prefix`, in order. They are read page by page, so this is no snapshot."""
        if not isinstance(prefix, str):
            raise TypeError("A prefix must be a string.")
        if not _PREFIX.fullmatch(prefix):
            raise StateError("A prefix must have up to 1024 letters, digits, '-', '_' or '.'.", 400)
        pattern = prefix + "*" if len(prefix) < _MAX_KEY_LENGTH else prefix
        cursor = 0
        while True:
            page = _parse(_request("GET", f"/data?match={pattern}&cursor={quote(str(cursor))}"))
            yield from page["keys"]
            cursor = page["cursor"]
            if cursor == 0:
                return

    def batch(self, operations: Iterable[Operation]) -> BatchResult:
        """Applies up to 32 operations on distinct keys, all or none."""
        body = json.dumps({"operations": [_encode_operation(each) for each in operations]}, ensure_ascii=False)
        result = _parse(_request("POST", "/batch", "content-type: application/json\r\n", body.encode()))
        return BatchResult(result["etag"], result["deleted"], result["values"])


state = State()


def _replace(key: str, text: str, etag: str, expires: float) -> None:
    """Writes a key that has `etag`, and keeps its expiry."""
    try:
        _request("PUT", f"{_path(key)}?ttl=keep", _condition(etag, _UNSET), text.encode())
    except StateError as error:
        # Below feature level 8, a cluster takes only whole seconds from now.
        if error.status != 400 or error.in_doubt:
            raise
        state.put(key, text, ttl=max(1, round(expires - time.time())), if_match=etag)


# ---- arguments and results -------------------------------------------------------------------------------------


def _path(key: str) -> str:
    if not isinstance(key, str):
        raise TypeError("A key must be a string.")
    if not _KEY.fullmatch(key):
        raise StateError("A key must have 1 to 1024 letters, digits, '-', '_' or '.', and not be '.' or '..'.", 400)
    # Formatting would give the name of an enum's member instead of the text that was checked.
    return "/data/" + key


def _ttl(ttl: int | None) -> str:
    if ttl is None:
        return "never"
    if not isinstance(ttl, int) or isinstance(ttl, bool) or ttl < 1:
        raise TypeError("The ttl must be a whole number of seconds, at least 1.")
    return str(int(ttl))


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))


def _addend(by: int) -> int:
    if not isinstance(by, int):
        raise TypeError("An increment must be an integer.")
    return int(by)


def _condition(if_match: str, if_none_match: str) -> str:
    """Returns header lines."""
    lines = ""
    for name, etag in (("if_match", if_match), ("if_none_match", if_none_match)):
        if etag is _UNSET:
            continue
        if not isinstance(etag, str) or not _ETAG.fullmatch(etag):
            raise TypeError(f"{name} must be an ETag or '*'. To require an absent key, pass if_none_match='*'.")
        lines += f"{name.replace('_', '-')}: {etag}\r\n"
    return lines


def _bytes(value: object) -> bytes:
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    raise TypeError("A value must be str or bytes. Store anything else as JSON.")


def _encode_operation(operation: Operation) -> dict[str, object]:
    _condition(operation.get("if_match", _UNSET), operation.get("if_none_match", _UNSET))
    _ttl(operation.get("ttl"))
    _addend(operation.get("by", 1))
    encoded = {_WIRE_NAMES.get(name, name): value for name, value in operation.items()}
    if not isinstance(encoded.get("value", ""), str):
        encoded["valueBase64"] = base64.b64encode(_bytes(encoded.pop("value"))).decode()
    return encoded


def _parse(reply: Reply) -> Any:
    if reply.status != 200:
        raise _refusal(reply, in_doubt=False)
    return json.loads(reply.body)


def _refusal(reply: Reply, *, in_doubt: bool) -> StateError:
    message = error_text(reply)
    return ConditionFailedError(message, 412) if reply.status == 412 else StateError(message, reply.status, in_doubt)


# ---- requests --------------------------------------------------------------------------------------------------


def _request(method: str, target: str, headers: str = "", body: bytes = b"") -> Reply:
    """Returns a success, or a 404 to GET or DELETE.

    Retries after a 503 or a lost connection. All attempts of a write have the same idempotency key.
    """
    global _pool
    url, token = os.environ.get("__OW_STATE_URL"), os.environ.get("__OW_STATE_TOKEN")
    if not url or not token:
        raise StateError(_NO_ACCESS)
    if not url.startswith("http://"):
        raise StateError(f"__OW_STATE_URL must begin with http://, but is '{url}'.")
    pool = _pool
    if pool is None or not pool.serves(url):
        pool = _pool = _WriterPool(url)
    is_write = method != "GET"
    head = f"{method} {pool.path}{target} HTTP/1.1\r\nhost: {pool.host}\r\nauthorization: Bearer {token}\r\n{headers}"
    writer: _Writer | None = None
    if is_write:
        if len(body) > _MAX_BODY_BYTES:
            raise StateError(f"The write has {len(body)} bytes, and values are limited to 1 MB.", 413)
        writer = pool.take_writer()
        head += f"x-whisp-idempotency: sequential\r\nidempotency-key: {writer.name}.{writer.number}\r\n"
        head += f"content-length: {len(body)}\r\n"
    message = f"{head}\r\n".encode() + body

    for attempt in attempts():
        try:
            reply = pool.send(message)
        except OSError as error:
            failure = StateError(f"The state request got no response: {error}.", 0, is_write)
        else:
            status = reply.status
            # A writer is not used again if one of its attempts may still be on its way.
            if writer and attempt == 0 and status < 500 and status != 408:
                pool.idle_writers.append(_Writer(writer.name, writer.number + 1))
            if status < 300 or (status == 404 and method in ("GET", "DELETE")):
                return reply
            # A refusal says nothing about an earlier attempt. 508 is the depth limit of triggers: nothing is applied.
            failure = _refusal(reply, in_doubt=is_write and (attempt > 0 or (status >= 500 and status != 508)))
            # 408 precedes the close of a connection that was idle.
            if status not in (503, 408):
                break
    raise failure


class _Writer(NamedTuple):
    """Sends one write at a time, so the node keeps only its last outcome."""

    name: str
    number: int
    """Of its next write."""


class _WriterPool(Pool):
    """Also has the writers, which a forked process must not share with its parent either."""

    def __init__(self, url: str) -> None:
        super().__init__(url, _ATTEMPT_TIMEOUT_SECONDS)
        self.idle_writers: list[_Writer] = []

    def take_writer(self) -> _Writer:
        try:
            return self.idle_writers.pop()
        except IndexError:
            return _Writer(os.urandom(16).hex(), 1)


_pool: _WriterPool | None = None
