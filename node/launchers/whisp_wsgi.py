"""Runs an app of the form `wsgi` under gunicorn, in one worker with threads.

Usage: python whisp_wsgi.py THREADS [FOLDER/]MODULE:ATTRIBUTE

Must run on Python 3.8.
"""

from __future__ import annotations

import io
import os
import socket
import sys
from collections.abc import Callable, Iterable, Iterator
from types import GeneratorType
from typing import Any

import whisp_app as app

# The longest chunked body that is buffered for a framework that needs its length.
MAX_BUFFERED = 32 << 20
TEXT = ("Content-Type", "text/plain")


def adapt(application: Any) -> Callable[..., Iterable[bytes]]:
    """Applies what the node says about the client, and answers 502 if `application` raises before it has responded."""
    # WSGI does not provide for bodies of unknown length. Flask reads them, but Django would see an empty one.
    reads_chunks = "flask" in sys.modules and "django" not in sys.modules

    def adapted(environ: dict[str, Any], start_response: Callable[..., object]) -> Iterable[bytes]:
        environ["wsgi.url_scheme"] = environ.get("HTTP_X_FORWARDED_PROTO", "http")
        environ["REMOTE_ADDR"] = environ.get("HTTP_X_FORWARDED_FOR", app.HOST).rpartition(",")[2].strip()
        if "HTTP_TRANSFER_ENCODING" in environ and not reads_chunks and not buffer_body(environ):
            start_response("411 Length Required", [TEXT])
            return [b"A body above %d MiB needs a Content-Length.\n" % (MAX_BUFFERED >> 20)]

        def fail() -> list[bytes]:
            # This raises the exception again if the response has begun.
            start_response("502 Bad Gateway", [TEXT], sys.exc_info())
            app.report(environ["REQUEST_METHOD"], environ["PATH_INFO"])
            return [app.bad_gateway(environ.get("HTTP_X_REQUEST_ID", ""))]

        def guard(chunks: Iterable[bytes]) -> Iterator[bytes]:
            try:
                yield from chunks
            except Exception:  # noqa: BLE001
                yield from fail()

        try:
            body: Iterable[bytes] = application(environ, start_response)
        except Exception:  # noqa: BLE001
            return fail()
        return guard(body) if isinstance(body, GeneratorType) else body

    return adapted


def buffer_body(environ: dict[str, Any]) -> bool:
    """Gives a chunked body a length. Returns false if it is too long."""
    body = environ["wsgi.input"].read(MAX_BUFFERED + 1)
    environ.update({"wsgi.input": io.BytesIO(body), "CONTENT_LENGTH": str(len(body))})
    del environ["HTTP_TRANSFER_ENCODING"]
    return len(body) <= MAX_BUFFERED


def listen(worker: Any) -> None:
    """Opens the port once the worker has loaded the app. Preloading would lose the app's threads in the fork."""
    listener = socket.create_server((app.HOST, app.PORT), backlog=socket.SOMAXCONN)
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    worker.sockets = [listener]


def refuse_restart(_arbiter: object, worker: Any) -> None:
    """Ends the container with its worker, so that the node notices a crash and replaces it."""
    if worker.age > 1:
        os._exit(1)


def main(threads: int, entry: str) -> None:
    app.enter()
    app.require("gunicorn", "wsgi")
    settings = {
        "bind": [],
        "post_worker_init": listen,
        "pre_fork": refuse_restart,
        "workers": 1,
        "worker_class": "gthread",
        "threads": threads,
        "worker_connections": threads + 1000,
        # The node enforces the action's limits, and ends the grace period.
        "timeout": 0,
        "graceful_timeout": 24 * 3600,
        "keepalive": app.IDLE_TIMEOUT_SECONDS,
        # Any other value is capped at 8 KiB.
        "limit_request_line": 0,
        "limit_request_fields": 1000,
        "limit_request_field_size": app.MAX_HEAD_BYTES,
        # Trusting the node would also trust its clients' `SCRIPT_NAME` and `X-Forwarded-Ssl`.
        "forwarded_allow_ips": "",
        "control_socket_disable": True,
        "loglevel": "warning",
    }

    class Server(app.require("gunicorn.app.base", "wsgi").BaseApplication):  # type: ignore[misc]
        def load_config(self) -> None:
            # Older versions have no control socket.
            for name in settings.keys() & self.cfg.settings.keys():
                self.cfg.set(name, settings[name])

        def load(self) -> object:
            return adapt(app.load_application(entry, ("environ", "start_response")))

    Server().run()


if __name__ == "__main__":
    entry = sys.argv.pop()
    main(int(sys.argv.pop()), entry)
