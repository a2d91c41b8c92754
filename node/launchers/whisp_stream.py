"""Sends a result whose `body` is a generator or another iterator, chunk by chunk.

The protocol is described in `node/runtime/containers/src/runtime/proxy_client/stream.rs`.

Imported by `launcher.py`. Must run on Python 3.8.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator

BYTES = (bytes, bytearray, memoryview)
DATA = b"D"
END = b"E"
# Longer payloads are written in place instead of being copied behind their header.
MAX_COPIED = 16 << 10


def with_type(head: dict[str, object]) -> dict[str, object]:
    """Keeps bytes of no named type from being served as HTML, the default of web actions."""
    headers = head.get("headers", {})
    if not isinstance(headers, dict) or any(str(name).lower() == "content-type" for name in headers):
        return head
    return {**head, "headers": {**headers, "content-type": "application/octet-stream"}}


def begin(connection: socket.socket, head: bytes) -> None:
    """Opens a stream. `head` is the result without its body, as JSON."""
    connection.sendall(b"HTTP/1.1 299 Stream\r\nContent-Length: %d\r\n\r\n%b" % (len(head), head))


def send(connection: socket.socket, body: Iterator[object]) -> None:
    """Sends `body` until it ends or the node cancels, then closes it. Raises what `body` raises."""
    try:
        for chunk in body:
            payload = to_bytes(chunk)
            if payload:
                write_frame(connection, DATA, payload)
            if is_cancelled(connection):
                break
    finally:
        if hasattr(body, "close"):
            body.close()


def end(connection: socket.socket, outcome: bytes) -> None:
    """`outcome` is `{}`, or an object with the member `error`, as JSON."""
    write_frame(connection, END, outcome)


def to_bytes(chunk: object) -> bytes:
    if isinstance(chunk, str):
        return chunk.encode("utf-8")
    if isinstance(chunk, BYTES):
        return bytes(chunk)
    raise TypeError(f"A chunk of a streamed body must be a string or bytes, but has type '{type(chunk).__name__}'.")


def write_frame(connection: socket.socket, kind: bytes, payload: bytes) -> None:
    """Blocks while the socket is full, which is how a slow reader slows the action."""
    header = kind + len(payload).to_bytes(4, "big")
    if len(payload) <= MAX_COPIED:
        connection.sendall(header + payload)
    else:
        connection.sendall(header)
        connection.sendall(payload)


def is_cancelled(connection: socket.socket) -> bool:
    """Any input cancels, and so does the end of the connection."""
    try:
        connection.recv(1, socket.MSG_DONTWAIT)
    except BlockingIOError:
        return False
    return True
