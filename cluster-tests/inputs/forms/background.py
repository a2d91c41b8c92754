"""An ASGI app that works on after its response, for longer than its container may be idle, and then sets a state."""

import asyncio
import time

from starlette.background import BackgroundTask
from starlette.responses import PlainTextResponse
from whisp_state import state

SECONDS = 5


async def work(kind):
    if kind == "blocking":
        time.sleep(SECONDS)
    else:
        await asyncio.sleep(SECONDS)
    state.put(kind, "done")


async def app(scope, receive, send):
    if scope["type"] != "http":
        return
    kind = scope["path"][1:]
    if kind in ("async", "blocking"):
        await PlainTextResponse("accepted", background=BackgroundTask(work, kind))(scope, receive, send)
        return
    if kind == "left":
        await work(kind)
    await PlainTextResponse("accepted")(scope, receive, send)
    if kind == "raw":
        await work(kind)
