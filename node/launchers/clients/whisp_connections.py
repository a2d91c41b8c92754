"""How Whisp's clients reach their node: pooled connections, and the pace of retries. Must run on Python 3.8."""

from __future__ import annotations

import json
import os
import random
import socket
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple
from urllib.parse import urlsplit

# The first retry is immediate, because its usual cause is a connection that the node closed while it was idle.
_RETRY_DELAYS_SECONDS = (0, 0.1, 0.4, 1, 2)
# No retry starts later. A paused container must not repeat a write whose idempotency key the node has forgotten.
_RETRY_WINDOW_SECONDS = 20
_MAX_IDLE_CONNECTIONS = 64

# Leaves the sequence of a program that seeds `random` alone, and differs between forked processes.
jitter = random.SystemRandom()


class Reply(NamedTuple):
    status: int
    head: str
    """In lower case. Each line ends in CRLF."""
    body: bytes


def header(head: str, name: str) -> str:
    """Returns the empty string if the header is absent."""
    return head.partition(f"\r\n{name}:")[2].partition("\r\n")[0].strip()


def error_text(refusal: Reply) -> str:
    try:
        return str(json.loads(refusal.body)["error"])
    except (ValueError, KeyError, TypeError):
        return f"The request failed with the status {refusal.status}."


def attempts() -> Iterator[int]:
    """Counts the attempts of a request from 0, and waits between them."""
    deadline = time.monotonic() + _RETRY_WINDOW_SECONDS
    yield 0
    for attempt, delay in enumerate(_RETRY_DELAYS_SECONDS, 1):
        if delay:
            time.sleep(delay * jitter.uniform(0.75, 1.25))
        if time.monotonic() > deadline:
            return
        yield attempt


class Pool:
    """One process's connections to a node. It needs no lock, because `pop` and `append` are atomic."""

    def __init__(self, url: str, timeout_seconds: float, max_idle_seconds: float = float("inf")) -> None:
        """`url` has the scheme `http`."""
        self.idle: list[tuple[socket.socket, float]] = []
        parts = urlsplit(url)
        self.url = url
        self.pid = os.getpid()
        self.host = parts.netloc
        self.path = parts.path.rstrip("/")
        self.address = (parts.hostname, parts.port or 80)
        self.timeout_seconds = timeout_seconds
        self.max_idle_seconds = max_idle_seconds

    def __del__(self) -> None:
        self.close_idle()

    def serves(self, url: str) -> bool:
        """A forked process must not use its parent's connections."""
        return self.url == url and self.pid == os.getpid()

    def close_idle(self) -> None:
        with suppress(IndexError):
            while True:
                self.idle.pop()[0].close()

    def send(self, message: bytes) -> Reply:
        connection = self.take()
        try:
            # The node refuses a long body without reading it, and its response may have arrived nevertheless.
            with suppress(BrokenPipeError, ConnectionResetError):
                connection.sendall(message, socket.MSG_NOSIGNAL)
            reply = _receive(connection)
        except BaseException:
            connection.close()
            # The others have been idle for longer, so the node has probably closed them too.
            self.close_idle()
            raise
        if reply.status == 408:
            self.close_idle()
        if header(reply.head, "connection") == "close" or len(self.idle) >= _MAX_IDLE_CONNECTIONS:
            connection.close()
        else:
            self.idle.append((connection, time.monotonic()))
        return reply

    def take(self) -> socket.socket:
        with suppress(IndexError):
            while True:
                connection, idle_since = self.idle.pop()
                if time.monotonic() - idle_since <= self.max_idle_seconds:
                    return connection
                connection.close()
        connection = socket.create_connection(self.address, self.timeout_seconds)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection


def _receive(connection: socket.socket) -> Reply:
    """HTTP/1.1 by hand, for a node that sends a Content-Length: `http.client` takes several times as long."""
    received = _receive_piece(connection)
    while (end := received.find(b"\r\n\r\n")) < 0:
        received += _receive_piece(connection)
    head = received[: end + 2].decode("latin-1").lower()
    status = head[9:12]
    length = "0" if status == "204" else header(head, "content-length")
    if not (head.startswith("http/1.") and status.isdecimal() and length.isdecimal()):
        raise ConnectionError("the response was malformed")
    pieces = [received[end + 4 :]]
    missing = int(length) - len(pieces[0])
    while missing > 0:
        pieces.append(_receive_piece(connection))
        missing -= len(pieces[-1])
    return Reply(int(status), head, b"".join(pieces)[: int(length)])


def _receive_piece(connection: socket.socket) -> bytes:
    piece = connection.recv(64 << 10)
    if not piece:
        raise ConnectionError("the connection was closed")
    return piece
