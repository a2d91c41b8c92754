"""Runs an app of the form `asgi` under uvicorn.

Usage: python whisp_asgi.py [FOLDER/]MODULE:ATTRIBUTE

Must run on Python 3.8.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Awaitable, Callable
from typing import Any

import whisp_app as app
import whisp_background as background


def guard(application: Any) -> Callable[..., Awaitable[None]]:
    """Answers 502 if `application` raises before it has responded, and reports its work after a response."""

    async def guarded(scope: dict[str, Any], receive: object, send: Callable[[object], Awaitable[None]]) -> None:
        if scope["type"] != "http":
            await application(scope, receive, send)
            return
        call_id = background.awaited_id(scope)
        if call_id is not None:
            await background.answer(call_id, send)
            return
        response = background.Response(send)
        background.current.set(response)
        try:
            await application(scope, receive, response.send)
        except Exception:
            if response.has_begun:
                raise
            app.report(scope["method"], scope["path"])
            await send({"type": "http.response.start", "status": 502, "headers": [(b"content-type", b"text/plain")]})
            request_id: bytes = dict(scope["headers"]).get(b"x-request-id", b"")
            await send({"type": "http.response.body", "body": app.bad_gateway(request_id.decode("latin-1"))})
        finally:
            await response.finish()

    return guarded


def main(entry: str) -> None:
    app.enter()
    uvicorn = app.require("uvicorn", "asgi")
    settings = {
        "host": app.HOST,
        "port": app.PORT,
        # Not `$WEB_CONCURRENCY`: the node scales by containers.
        "workers": 1,
        "forwarded_allow_ips": app.HOST,
        "timeout_keep_alive": app.IDLE_TIMEOUT_SECONDS,
        "h11_max_incomplete_event_size": app.MAX_HEAD_BYTES,
        "server_header": False,
        "access_log": False,
        "log_level": "warning",
    }
    # A project may pin a version that lacks some of them.
    known = settings.keys() & inspect.signature(uvicorn.Config).parameters.keys()
    application = guard(app.load_application(entry, ("scope", "receive", "send")))
    background.watch_starlette()
    uvicorn.run(application, **{name: settings[name] for name in known})


if __name__ == "__main__":
    main(sys.argv.pop())
