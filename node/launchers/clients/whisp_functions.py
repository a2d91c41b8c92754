"""Calls, starts, delays and cancels other functions. The calling code needs the annotation `provide-api-key`.

    from whisp_functions import functions

    price = functions.call("price", {"item": 7})
    functions.delay("remind", {"order": 17}, seconds=3600)

It needs only `whisp_connections.py`, so that both can be copied into an image or an archive. Must run on Python 3.8.
"""

from __future__ import annotations

import base64
import json
import math
import os
import re
import time
from collections.abc import Mapping
from datetime import datetime
from typing import Any
from urllib.parse import quote

from whisp_connections import Pool, Reply, attempts, error_text, header

__all__ = ["CallError", "FunctionError", "Functions", "functions"]

_NAME = re.compile(r"(?:/(\w[\w@ .&-]*)/)?((?:\w[\w@ .&-]*/)?\w[\w@ .&-]*)", re.ASCII)
_ACTIVATION_ID = re.compile(r"[0-9a-f]{32}")
# What a header carries unchanged.
_HEADER_VALUE = re.compile(r"(?! )[^\x00-\x1f\x7f-\x9f]+(?<! )")
# They link the call to this activation, for lookups, deadlock detection and traces.
_CONTEXT_HEADERS = (
    ("x-whisp-caller", "__OW_ACTIVATION_ID"),
    ("x-request-id", "__OW_TRANSACTION_ID"),
    ("traceparent", "__OW_TRACEPARENT"),
    ("tracestate", "__OW_TRACESTATE"),
)

# The node answers a blocking call after a minute at the latest.
_TIMEOUT_SECONDS = 90
# Most requests cannot be repeated, so none is sent on a connection that the node may be closing.
_MAX_IDLE_SECONDS = 0.5
_POLL_INTERVAL_SECONDS = 0.5
# How many polls in a row may find neither the call nor its record, which is stored shortly after its end.
_MAX_EMPTY_POLLS = 10

_NO_ACCESS = (
    "This code cannot call functions, because __OW_FUNCTIONS_URL or __OW_API_KEY is not set. Give it "
    "`-a provide-api-key true`. If it is in another namespace's package, its binding needs that too."
)


class CallError(Exception):
    """A request that failed.

    `status` is the HTTP status, or 0 if there was no response or this code has no key. `activation_id` is the call that
    the node has named, if any. `in_doubt` says whether the request may have taken effect nevertheless.
    """

    def __init__(self, message: str, status: int = 0, activation_id: str | None = None, in_doubt: bool = False) -> None:
        super().__init__(f"{message} The request may have taken effect." if in_doubt else message)
        self.status = status
        self.activation_id = activation_id
        self.in_doubt = in_doubt


class FunctionError(CallError):
    """The function has failed with `result`. Its status is 502, or 500 if Whisp is at fault."""

    def __init__(self, message: str, status: int = 502, activation_id: str | None = None, result: Any = None) -> None:
        super().__init__(message, status, activation_id)
        self.result = result


class Functions:
    """Blocking, and safe to use from several threads and after a fork.

    A name is `ACTION`, `PACKAGE/ACTION` or `/NAMESPACE/[PACKAGE/]ACTION`. A function's calls with one `ordering_key`
    run one after another. A repeat with an `idempotency_key` starts nothing, so the client can retry after a 503 or a
    lost connection.

    Every method raises `CallError`, or `TypeError` for an argument of the wrong type or form.
    """

    def call(
        self,
        name: str,
        args: Mapping[str, Any] | None = None,
        *,
        ordering_key: str | None = None,
        idempotency_key: str | None = None,
    ) -> Any:
        """Waits for the function, and returns its result. If it fails, raises `FunctionError`."""
        reply = _post(name, _path("actions", name) + "?blocking=true&result=true", args, ordering_key, idempotency_key)
        if reply.status == 202:
            return _await_result(name, _activation(reply))
        if reply.status == 200:
            return json.loads(reply.body)
        raise _failure(name, reply.status, _activation(reply), json.loads(reply.body))

    def start(
        self,
        name: str,
        args: Mapping[str, Any] | None = None,
        *,
        ordering_key: str | None = None,
        idempotency_key: str | None = None,
    ) -> str:
        """Returns the activation ID as soon as the call is durable."""
        return _activation(_post(name, _path("actions", name), args, ordering_key, idempotency_key))

    def delay(
        self,
        name: str,
        args: Mapping[str, Any] | None = None,
        *,
        seconds: float | None = None,
        at: datetime | None = None,
        key: str | None = None,
        idempotency_key: str | None = None,
    ) -> str:
        """Like `start`, but the call starts later. It replaces the function's delayed call with `key`, if one waits."""
        target = f"{_path('delayed-calls', name)}?{_time(seconds, at)}" + ("" if key is None else f"&{_key(key)}")
        return _activation(_post(name, target, args, None, idempotency_key))

    def cancel(self, activation_id: str) -> bool:
        """Cancels a delayed, queued or running call. Returns False if it has ended otherwise, or is unknown."""
        if not isinstance(activation_id, str) or not _ACTIVATION_ID.fullmatch(activation_id):
            raise TypeError("An activation ID has 32 hexadecimal digits. To cancel by a key, use cancel_delayed.")
        target = f"/_/activations/{activation_id}/cancel"
        return _request(activation_id, "POST", target, is_repeatable=True, expected=(404, 409)).status < 300

    def cancel_delayed(self, name: str, key: str) -> bool:
        """Cancels the function's delayed call with this key. Returns False if none waits."""
        # A repeat could cancel a newer call with the key.
        reply = _request(name, "DELETE", f"{_path('delayed-calls', name)}?{_key(key)}", is_repeatable=False)
        return bool(json.loads(reply.body)["cancelled"])


functions = Functions()


def _await_result(name: str, activation_id: str) -> Any:
    """Polls for the result of a call that has outlasted the node's wait."""
    empty_polls = 0
    while empty_polls < _MAX_EMPTY_POLLS:
        time.sleep(_POLL_INTERVAL_SECONDS)
        try:
            reply = _request(name, "GET", f"/_/activations/{activation_id}/result", is_repeatable=True, expected=(404,))
        except CallError as error:
            raise CallError(str(error), error.status, activation_id, in_doubt=True) from None
        if reply.status == 200:
            response = json.loads(reply.body)
            result = response.get("result", {})
            if response["success"]:
                return result
            raise _failure(name, 500 if response["status"] == "whisk internal error" else 502, activation_id, result)
        empty_polls = 0 if header(reply.head, "x-whisp-activation-state") else empty_polls + 1
    raise CallError(f"{name}: The activation {activation_id} has left no record.", 404, activation_id, in_doubt=True)


# ---- arguments and results -------------------------------------------------------------------------------------


def _path(collection: str, name: str) -> str:
    parts = _NAME.fullmatch(name) if isinstance(name, str) else None
    if parts is None:
        raise TypeError("A function's name is ACTION, PACKAGE/ACTION or /NAMESPACE/[PACKAGE/]ACTION.")
    return quote("/".join(("", parts[1] or "_", collection, parts[2])))


def _time(seconds: float | None, at: datetime | None) -> str:
    if at is None and isinstance(seconds, (int, float)) and 0 <= seconds < math.inf:
        return f"delay={math.ceil(seconds * 1000)}ms"
    if seconds is None and isinstance(at, datetime) and at.utcoffset() is not None:
        return f"at={math.ceil(at.timestamp() * 1000)}"
    raise TypeError("A delayed call needs either `seconds`, at least 0, or `at`, a datetime with a time zone.")


def _key(key: str) -> str:
    if not isinstance(key, str) or not key:
        raise TypeError("A key must be a string that is not empty.")
    return "key=" + quote(key, safe="")


def _activation(reply: Reply) -> str:
    return header(reply.head, "x-openwhisk-activation-id")


def _failure(name: str, status: int, activation_id: str, result: Any) -> FunctionError:
    reason = result
    for member in ("error", "message"):
        reason = reason.get(member, reason) if isinstance(reason, dict) else reason
    text = reason if isinstance(reason, str) else json.dumps(reason)
    return FunctionError(f"{name} failed in the activation {activation_id}: {text}", status, activation_id, result)


# ---- requests --------------------------------------------------------------------------------------------------

_pool: Pool | None = None


def _post(
    name: str, target: str, args: Mapping[str, Any] | None, ordering_key: str | None, idempotency_key: str | None
) -> Reply:
    if not (args is None or isinstance(args, Mapping)):
        raise TypeError("The arguments must be a dict.")
    body = json.dumps(dict(args or {}), ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()
    headers = "content-type: application/json\r\n"
    for field, key in (("x-whisp-ordering-key", ordering_key), ("idempotency-key", idempotency_key)):
        if key is None:
            continue
        if not isinstance(key, str) or not _HEADER_VALUE.fullmatch(key):
            raise TypeError("A key must be a string that is not empty, without control characters or outer spaces.")
        # Formatting would give the name of an enum's member instead of the text that was checked.
        headers += field + ": " + key + "\r\n"
    return _request(name, "POST", target, is_repeatable=idempotency_key is not None, headers=headers, body=body)


def _request(
    subject: str,
    method: str,
    target: str,
    *,
    is_repeatable: bool,
    expected: tuple[int, ...] = (),
    headers: str = "",
    body: bytes = b"",
) -> Reply:
    """Returns a success, an `expected` status, or the result of a function that has failed.

    A request that `is_repeatable` is retried after a 503 or a lost connection. An error names the `subject`.
    """
    global _pool
    url, key = os.environ.get("__OW_FUNCTIONS_URL"), os.environ.get("__OW_API_KEY")
    if not url or not key:
        raise CallError(_NO_ACCESS)
    pool = _pool
    if pool is None or not pool.serves(url):
        pool = _pool = Pool(url, _TIMEOUT_SECONDS, _MAX_IDLE_SECONDS)
    head = f"{method} {pool.path}{target} HTTP/1.1\r\nhost: {pool.host}\r\n"
    head += f"authorization: Basic {base64.b64encode(key.encode()).decode()}\r\n{headers}"
    for field, variable in _CONTEXT_HEADERS:
        if value := os.environ.get(variable):
            head += f"{field}: {value}\r\n"
    message = f"{head}content-length: {len(body)}\r\n\r\n".encode() + body

    in_doubt = False
    for _ in attempts():
        try:
            reply = pool.send(message)
        except OSError as error:
            status, activation_id, reason = 0, None, f"The request got no response: {error}."
        else:
            status, activation_id = reply.status, _activation(reply) or None
            if status < 300 or status in expected or (activation_id and status in (500, 502)):
                return reply
            reason = error_text(reply)
        # A refusal says nothing about an earlier attempt. 508 refuses a runaway recursion.
        in_doubt = in_doubt or (method != "GET" and (status == 0 or (status >= 500 and status != 508)))
        # With 408, the node has not read the request.
        if not (status == 408 or (is_repeatable and status in (0, 503))):
            break
    raise CallError(f"{subject}: {reason}", status, activation_id, in_doubt)
