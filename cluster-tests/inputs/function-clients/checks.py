"""An action that checks `whisp_functions` against its node. `checks.js` does the same in Node.js.

As a program, it checks the fake, which must be on the path. `echo` returns its arguments.
"""

from __future__ import annotations

import json
import os
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, ClassVar

import whisp_functions
from whisp_functions import CallError, FunctionError, functions


def raised(kind: type[Exception], call: Callable[..., object], *arguments: Any, **options: Any) -> Any:
    try:
        call(*arguments, **options)
    except kind as error:
        return error
    raise AssertionError(f"{call.__name__} did not raise {kind.__name__} for {arguments!r:.100} {options}")


def contract() -> None:
    assert functions.call("echo", {"text": "grüezi"}) == {"text": "grüezi"}
    assert functions.call("echo", {"n": 1}, ordering_key="py é") == {"n": 1}
    failure = raised(FunctionError, functions.call, "echo", {"error": "no stock"})
    assert (failure.status, failure.result, len(failure.activation_id)) == (502, {"error": "no stock"}, 32)
    assert str(failure).startswith("echo failed") and str(failure).endswith(": no stock")
    absent = raised(CallError, functions.call, "absent")
    assert (type(absent), absent.status, absent.in_doubt) == (CallError, 404, False)

    first = functions.start("echo", {"n": 2}, idempotency_key="py")
    assert functions.start("echo", {"n": 2}, idempotency_key="py") == first
    mismatch = raised(CallError, functions.start, "echo", {"n": 3}, idempotency_key="py")
    assert (mismatch.status, mismatch.activation_id) == (422, first)

    for time in ({"seconds": 3600.5}, {"at": datetime.now().astimezone() + timedelta(hours=1)}):
        delayed = functions.delay("echo", **time)
        assert (functions.cancel(delayed), functions.cancel(delayed)) == (True, True)
    assert not functions.cancel(failure.activation_id)
    for name in ("", "..", "a/b/c", "echo?blocking=false", "echo\n", "/echo", None):
        raised(TypeError, functions.start, name)
    for args in ([], "text"):
        raised(TypeError, functions.start, "echo", args)
    for options in ({"seconds": 5}, {"ordering_key": ""}, {"idempotency_key": 7}):
        raised(TypeError, functions.start, "echo", **options)
    for options in ({}, {"seconds": -1}, {"at": datetime.now()}, {"seconds": 1, "ordering_key": "a"}):
        raised(TypeError, functions.delay, "echo", **options)
    raised(TypeError, functions.cancel, "echo")
    raised(TypeError, functions.cancel_delayed, "echo", None)


def keyed_delays() -> None:
    key = "py &+é"
    functions.delay("echo", seconds=3600, key=key)
    functions.delay("echo", seconds=3600, key=key)
    assert (functions.cancel_delayed("echo", key), functions.cancel_delayed("echo", key)) == (True, False)


def requests() -> None:
    text = "é" * 400_000
    assert functions.call("/_/echo", {"text": text})["text"] == text
    assert raised(CallError, functions.start, "echo", {"text": text * 2}).status == 413
    raised(TypeError, functions.start, "echo", ordering_key="a\r\nb: c")
    numbers = [{"n": n} for n in range(12)]
    with ThreadPoolExecutor(4) as threads:
        assert list(threads.map(lambda args: functions.call("echo", args), numbers)) == numbers


class Node(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    # The status, header lines and body of the next responses. The status 0 drops the connection.
    plan: ClassVar[list[tuple[int, str, object]]] = []

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        status, headers, body = self.plan.pop(0)
        self.close_connection = status == 0
        if status:
            text = json.dumps(body)
            self.wfile.write(f"HTTP/1.1 {status} X\r\n{headers}Content-Length: {len(text)}\r\n\r\n{text}".encode())

    do_GET = do_POST


def faults() -> None:
    direct, activation = os.environ["__OW_FUNCTIONS_URL"], "a" * 32
    accepted = (202, f"x-openwhisk-activation-id: {activation}\r\n", {})
    node = ThreadingHTTPServer(("127.0.0.1", 0), Node)
    threading.Thread(target=node.serve_forever, daemon=True).start()
    os.environ["__OW_FUNCTIONS_URL"] = f"http://127.0.0.1:{node.server_port}"
    try:
        # Without an idempotency key, a repeat could run the function twice.
        for status, in_doubt in ((0, True), (503, True), (429, False)):
            Node.plan[:] = [(status, "", {}), accepted]
            error = raised(CallError, functions.start, "echo")
            assert (error.status, error.in_doubt) == (status, in_doubt)
        Node.plan[:] = [(0, "", {}), (503, "", {}), accepted]
        assert functions.start("echo", idempotency_key="k") == activation

        # The call outlasts the node's wait.
        running = (404, "x-whisp-activation-state: running\r\n", {})
        Node.plan[:] = [accepted, running, (200, "", {"success": True, "result": {"n": 1}})]
        assert functions.call("echo") == {"n": 1}
        Node.plan[:] = [accepted, (200, "", {"success": False, "status": "application error", "result": {"error": 1}})]
        failure = raised(FunctionError, functions.call, "echo")
        assert (failure.activation_id, failure.result) == (activation, {"error": 1})
    finally:
        os.environ["__OW_FUNCTIONS_URL"] = direct
        node.shutdown()
        node.server_close()


def main(_args: dict[str, object]) -> dict[str, bool]:
    for check in (contract, keyed_delays, requests, faults):
        check()
    return {"passed": True}


if hasattr(whisp_functions, "define"):
    whisp_functions.define("echo", lambda args: args)
    contract()
    keyed_delays()
    whisp_functions.reset()
    started = functions.start("mail", {"to": "ada"})
    assert whisp_functions.calls == [whisp_functions.Call(started, "start", "mail", {"to": "ada"}, {})]
    print("passed")
