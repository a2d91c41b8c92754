"""An action that checks `whisp_state` against its node. `checks.js` does the same in Node.js."""

from __future__ import annotations

import http.client
import multiprocessing
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, ClassVar
from urllib.parse import urlsplit

from whisp_state import ConditionFailedError, StateError, state


def raised(kind: type[Exception], call: Callable[..., object], *arguments: Any, **options: Any) -> Any:
    try:
        call(*arguments, **options)
    except kind as error:
        return error
    raise AssertionError(f"{call.__name__} did not raise {kind.__name__} for {arguments!r:.100} {options}")


def values() -> None:
    assert state.get("py.absent") is None
    etag = state.put("py.text", "grüezi", if_none_match="*")
    entry = state.get_entry("py.text")
    assert (entry.text, entry.etag, entry.expires) == ("grüezi", etag, None)
    state.put_json("py.json", {"a": [1]}, ttl=600)
    assert state.get_json("py.json") == {"a": [1]}
    assert abs(state.get_entry("py.json").expires - time.time() - 600) < 120
    state.update("py.window", lambda _: 1, ttl=600)
    first = state.get_entry("py.window").expires
    assert (state.update("py.window", lambda count: count + 1), state.get_entry("py.window").expires) == (2, first)
    state.update("py.window", lambda count: count + 1, ttl=6000)
    assert state.get_entry("py.window").expires > first + 5000
    for value in (b"", b"\xff\x00\r\n\r\n\x07\x01" * (1 << 17)):
        state.put("py.bytes", value)
        assert state.get_bytes("py.bytes") == value
    assert (state.delete("py.bytes"), state.delete("py.bytes")) == (True, False)

    assert raised(ConditionFailedError, state.put, "py.text", "x", if_none_match="*").status == 412
    assert "'py.text'" in str(raised(ConditionFailedError, state.delete, "py.text", if_match='"999999999"'))
    assert raised(StateError, state.increment, "py.text").status == 409
    for size in (3 << 19, 20 << 20):
        assert raised(StateError, state.put, "py.text", "x" * size).status == 413
    result = state.batch(
        [
            {"op": "delete", "key": "py.text", "if_match": etag},
            {"op": "put", "key": "py.bytes", "value": b"\xff"},
            {"op": "increment", "key": "py.sum", "by": -3},
        ]
    )
    assert (result.deleted, result.values, state.get_bytes("py.bytes")) == (1, [-3], b"\xff")


def bad_input() -> None:
    for key in ("", "..", "py.json?ttl=1", "py.json#", "../batch", "py%2Ejson", "py.json\n", "a b", "é"):
        assert "A key must" in str(raised(StateError, state.put, key, "x")), key
    for prefix in ("py.*", "py&cursor=0"):
        assert raised(StateError, next, state.list(prefix)).status == 400
    for options in ({"ttl": 0}, {"if_match": None}, {"if_match": "1\r\na: b"}):
        raised(TypeError, state.put, "py.json", "x", **options)
    raised(TypeError, state.batch, [{"op": "delete", "key": "py.json", "if_match": None}])
    raised(TypeError, state.put, "py.json", 5)
    raised(TypeError, state.update, "py.json", lambda _: None)
    assert state.get_json("py.json") == {"a": [1]}


def read(key: str) -> Any:
    return state.get_json(key)


def increment(key: str) -> int:
    return state.increment(key)


def concurrency() -> None:
    # More long keys than a page holds.
    keys = [f"py.page.{100 + n}".ljust(1024, "x") for n in range(100)]
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(state.put_json, keys, range(100)))
        list(threads.map(lambda _: state.update("py.updated", lambda count: (count or 0) + 1), range(16)))
    assert state.get("py.updated") == "16"
    assert (list(state.list("py.page.")), list(state.list(keys[0]))) == (keys, keys[:1])
    # The children inherit idle connections, on which they would take each other's responses.
    with multiprocessing.get_context("fork").Pool(4) as children:
        assert children.map(read, keys * 3, chunksize=1) == [*range(100)] * 3
        # With their parent's writers, the node would take their increments for repeats of each other.
        assert sorted(children.map(increment, ["py.forked"] * 20, chunksize=1)) == [*range(1, 21)]
    assert state.increment("py.forked") == 21
    child = "from whisp_state import state; print(state.get('py.updated'))"
    assert subprocess.check_output([sys.executable, "-c", child]) == b"16\n"


class Proxy(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    node = ""
    # What it does to the next requests.
    plan: ClassVar[list[str | int]] = []
    clients: ClassVar[set[object]] = set()
    writers: ClassVar[set[str]] = set()

    def do_POST(self) -> None:
        fault = self.plan.pop(0) if self.plan else None
        self.clients.add(self.client_address)
        if self.headers["x-whisp-idempotency"] == "sequential":
            self.writers.add(self.headers["idempotency-key"].partition(".")[0])
        self.close_connection = fault in ("close", "drop", "truncate")
        status, body = fault, b'{"error": "Refused."}'
        if fault not in (429, 508):
            connection = http.client.HTTPConnection(self.node)
            connection.request("POST", self.path, headers=dict(self.headers))
            reply = connection.getresponse()
            status, body = 503 if fault == 503 else reply.status, reply.read()
            connection.close()
        if fault != "drop":
            head = f"HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\n\r\n"
            self.wfile.write(head.encode() + (body[:1] if fault == "truncate" else body))


def faults() -> None:
    direct = os.environ["__OW_STATE_URL"]
    Proxy.node = urlsplit(direct).netloc
    proxy = ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    os.environ["__OW_STATE_URL"] = f"http://127.0.0.1:{proxy.server_port}{urlsplit(direct).path}"
    try:
        Proxy.plan[:] = [200, "close"]
        assert (state.increment("py.once"), state.increment("py.once"), len(Proxy.clients)) == (1, 2, 1)
        assert state.increment("py.once") == 3
        # The node applies each of these attempts, unless it recognizes it.
        Proxy.plan[:] = ["drop", 503, "truncate"]
        assert state.increment("py.once") == 4
        # A writer lasts until it has to retry.
        Proxy.writers.clear()
        Proxy.plan[:] = [200, 503]
        for total, writers in enumerate((1, 1, 2, 2), start=1):
            assert (state.increment("py.shared"), len(Proxy.writers)) == (total, writers)
        for status in (429, 508):
            Proxy.plan[:] = [status]
            error = raised(StateError, state.increment, "py.once")
            assert (error.status, str(error), error.in_doubt) == (status, "Refused.", False)
        Proxy.plan[:] = ["drop"] * 7
        assert raised(StateError, state.increment, "py.once").in_doubt
    finally:
        os.environ["__OW_STATE_URL"] = direct
        proxy.shutdown()
        proxy.server_close()
    assert (len(Proxy.plan), state.get("py.once")) == (1, "5")


def main(_args: dict[str, object]) -> dict[str, bool]:
    for check in (values, bad_input, concurrency, faults):
        check()
    return {"passed": True}
