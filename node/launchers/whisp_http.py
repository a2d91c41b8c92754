"""A small HTTP/1.1 server for whole bodies, whose only client is the node. Each connection has a thread.

`http.server` reads no chunked bodies, refuses more than 100 headers and is slow to import.

Imported by `whisp_lambda.py`. Must run on Python 3.8.
"""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Callable
from http import HTTPStatus
from typing import BinaryIO, NamedTuple

from whisp_app import MAX_HEAD_BYTES

MAX_BODY = 6 << 20
PHRASES = {status.value: status.phrase for status in HTTPStatus}


class Response(NamedTuple):
    status: int
    headers: list[tuple[str, str]]
    body: bytes


class Request(NamedTuple):
    method: str
    target: str
    # With names in lower case.
    headers: dict[str, list[str]]
    body: bytes
    connection: socket.socket

    def respond(self, response: Response, is_last: bool = False) -> None:
        """Does nothing if the node has left."""
        has_length = response.status not in (204, 304)
        lines = [f"HTTP/1.1 {response.status} {PHRASES.get(response.status, '')}"]
        lines += [f"{name}: {value}" for name, value in response.headers]
        lines += [f"content-length: {len(response.body)}"] if has_length else []
        lines += ["connection: close"] if is_last else []
        body = response.body if has_length and self.method != "HEAD" else b""
        with contextlib.suppress(OSError):
            self.connection.sendall("\r\n".join([*lines, "", ""]).encode("latin-1") + body)


class TooLargeError(Exception):
    """The body exceeds `MAX_BODY`."""


def refusal(status: int) -> Response:
    return Response(status, [("content-type", "text/plain")], f"{PHRASES[status]}\n".encode())


def serve(listener: socket.socket, handle: Callable[[Request], None]) -> None:
    """Calls `handle` on the connection's thread, which reads the next request when that returns."""
    while True:
        connection, _ = listener.accept()
        threading.Thread(target=converse, args=(connection, handle), daemon=True).start()


def converse(connection: socket.socket, handle: Callable[[Request], None]) -> None:
    # The app may have set a default timeout. The node closes idle connections.
    connection.settimeout(None)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with connection, connection.makefile("rb") as reader, contextlib.suppress(OSError, EOFError):
        while True:
            request = Request("", "", {}, b"", connection)
            try:
                method, target, _ = read_line(reader).split(" ")
                request = request._replace(method=method, target=target, headers=read_headers(reader))
                request = request._replace(body=read_body(reader, request.headers))
            except (TooLargeError, ValueError) as error:
                request.respond(refusal(413 if isinstance(error, TooLargeError) else 400), is_last=True)
                break
            handle(request)
        # Closing with unread input would reset the connection, and could lose the refusal.
        connection.shutdown(socket.SHUT_WR)
        while connection.recv(64 << 10):
            pass


def read_line(reader: BinaryIO) -> str:
    line = reader.readline(MAX_HEAD_BYTES)
    if not line.endswith(b"\n"):
        raise ValueError if len(line) == MAX_HEAD_BYTES else EOFError
    return line.rstrip(b"\r\n").decode("latin-1")


def read_headers(reader: BinaryIO) -> dict[str, list[str]]:
    headers: dict[str, list[str]] = {}
    while line := read_line(reader):
        name, value = line.split(":", 1)
        headers.setdefault(name.lower(), []).append(value.strip(" \t"))
    return headers


def read_body(reader: BinaryIO, headers: dict[str, list[str]]) -> bytes:
    if "transfer-encoding" not in headers:
        return read_exactly(reader, int(headers.get("content-length", ["0"])[0]), MAX_BODY)
    body = bytearray()
    while length := int(read_line(reader).partition(";")[0], 16):
        body += read_exactly(reader, length, MAX_BODY - len(body))
        read_line(reader)
    read_headers(reader)  # The trailers.
    return bytes(body)


def read_exactly(reader: BinaryIO, length: int, limit: int) -> bytes:
    if not 0 <= length <= limit:
        raise TooLargeError
    data = reader.read(length)
    if len(data) < length:
        raise EOFError
    return data
