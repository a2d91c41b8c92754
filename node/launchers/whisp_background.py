"""Tells the node how long an ASGI app works on after its response, so that the container is not paused meanwhile.

The protocol is that of `wait-until.js`: such a response gets a header, and the node then sends a request with that
header, which is answered once the app has returned. That request costs time, so most responses must go without it. A
response is therefore held back until the app returns or the event loop gets its turn, which shows whether work follows.

Imported by `whisp_asgi.py`. Must run on Python 3.8.
"""

from __future__ import annotations

import asyncio
import functools
import itertools
import sys
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from typing import Any

HEADER = b"x-whisp-wait-until"
ABANDONED = b"abandoned"
# The node's question may overtake the end of the connection that it is about.
CLOSE_DELAY_SECONDS = 0.05

# The calls that have been announced and have not returned, by ID.
announced: dict[bytes, Response] = {}
# The calls that have not returned, and that nobody has asked about.
unclaimed: set[Response] = set()
ids = itertools.count(1)
current: ContextVar[Response | None] = ContextVar("response", default=None)


class Response:
    """Passes the messages of one call of the app on to `forward`."""

    def __init__(self, forward: Callable[[Any], Awaitable[None]]) -> None:
        self.forward = forward
        self.has_begun = False
        # Set if work is known to follow.
        self.has_tasks = False
        self.held: list[dict[str, Any]] = []
        self.timer: asyncio.Handle | None = None
        self.flushing: asyncio.Future[None] | None = None
        self.id = b""
        # Set once the node has asked about the call.
        self.returned: asyncio.Event | None = None
        unclaimed.add(self)

    def is_abandoned(self) -> bool:
        """`forward` is a method of uvicorn's object for the request."""
        transport = getattr(getattr(self.forward, "__self__", None), "transport", None)
        return transport is not None and transport.is_closing()

    def claim(self) -> asyncio.Event:
        unclaimed.discard(self)
        self.returned = self.returned or asyncio.Event()
        return self.returned

    async def send(self, message: dict[str, Any]) -> None:
        if not self.has_begun:
            self.has_begun = True
            self.timer = asyncio.get_running_loop().call_soon(self.flush_later)
        if self.flushing is not None:
            await self.flushing
        if self.timer is None:
            await self.forward(message)
            return
        self.held.append(message)
        # A stream must get backpressure, and a task may block the event loop.
        if message.get("more_body") or self.has_tasks:
            self.announce()
            await self.flush()

    def flush_later(self) -> None:
        self.announce()
        self.timer = None
        self.flushing = asyncio.ensure_future(self.flush())

    def announce(self) -> None:
        self.id = b"%d" % next(ids)
        announced[self.id] = self
        start = self.held[0]
        self.held[0] = {**start, "headers": [*start.get("headers", ()), (HEADER, self.id)]}

    async def flush(self) -> None:
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None
        held, self.held = self.held, []
        for message in held:
            await self.forward(message)

    async def finish(self) -> None:
        """Must be called when the app has returned or raised."""
        try:
            await (self.flushing or self.flush())
        finally:
            announced.pop(self.id, None)
            unclaimed.discard(self)
            if self.returned is not None:
                self.returned.set()


def awaited_id(scope: dict[str, Any]) -> bytes | None:
    """The ID that the node asks about, if `scope` is such a request. The node removes that header from others."""
    name, value = scope["headers"][-1] if scope["headers"] else (b"", None)
    return value if name == HEADER else None


async def answer(call_id: bytes, send: Callable[[Any], Awaitable[None]]) -> None:
    calls = [announced[call_id]] if call_id in announced else []
    if call_id == ABANDONED and unclaimed:
        await asyncio.sleep(CLOSE_DELAY_SECONDS)
        calls = [call for call in unclaimed if call.is_abandoned()]
    for returned in [call.claim() for call in calls]:
        await returned.wait()
    await send({"type": "http.response.start", "status": 204, "headers": []})
    await send({"type": "http.response.body"})


def watch_starlette() -> None:
    """Notes the background tasks of Starlette and FastAPI as they are created, which is before their response."""
    task = getattr(sys.modules.get("starlette.background"), "BackgroundTask", None)
    if task is None:
        return
    initialize = task.__init__

    @functools.wraps(initialize)
    def noting(*arguments: Any, **options: Any) -> None:
        response = current.get()
        if response is not None:
            response.has_tasks = True
        initialize(*arguments, **options)

    task.__init__ = noting
