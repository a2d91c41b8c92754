"""Lets an action's event loop, which stands still between calls, catch up before a call and handle SIGTERM.

Imported by `launcher.py`. Must run on Python 3.8. It reads private attributes of `asyncio`, because no public one tells
whether a loop exists or has work, without creating or running it.
"""

from __future__ import annotations

import _thread
import sys
import time

# Importing `typing` would slow every start that has no zygote.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

# A closed TLS connection takes a few turns to leave its pool. A loop that hides its work, such as uvloop's, gets these.
BLIND_TURNS = 6
# A task that never waits would otherwise take the whole timeout before each call.
MAX_TURNS = 32
TIMEOUT = 0.1
# The blind turns may take this long.
BLIND_TIMEOUT = 0.5
# The time that threads get after a pause.
THREAD_TIME = 0.0005


def stopped_loop() -> AbstractEventLoop | None:
    """This thread's event loop, if the action has one that can be run."""
    policy = getattr(sys.modules.get("asyncio.events"), "_event_loop_policy", None)
    loop: AbstractEventLoop | None = getattr(getattr(policy, "_local", None), "_loop", None)
    return None if loop is None or loop.is_closed() or loop.is_running() else loop


def has_work(loop: AbstractEventLoop) -> bool | None:
    """Whether a callback, a timer or a socket is ready. None if `loop` does not tell. Runs no callback."""
    try:
        ready, timers, selector = (getattr(loop, name) for name in ("_ready", "_scheduled", "_selector"))
    except AttributeError:
        return None
    return bool(ready or (timers and timers[0].when() <= loop.time()) or selector.select(0))


def must_settle() -> bool:
    loop = stopped_loop()
    return loop is not None and has_work(loop) is not False


def settle() -> None:
    if _thread._count():
        time.sleep(THREAD_TIME)
    loop = stopped_loop()
    if loop is None:
        return
    began = time.monotonic()
    for turn in range(MAX_TURNS):
        work, elapsed = has_work(loop), time.monotonic() - began
        # A long timer must not use up the turns in which the sockets are read.
        if work is False or elapsed > BLIND_TIMEOUT or (turn >= BLIND_TURNS and (work is None or elapsed > TIMEOUT)):
            return
        loop.call_soon(loop.stop)
        loop.run_forever()


def run_loop_on_sigterm() -> None:
    """Makes SIGTERM run the loop, if the action has given that a handler for it."""
    loop = stopped_loop()
    handlers = getattr(loop, "_signal_handlers", None)
    if handlers:
        import signal

        if signal.SIGTERM in handlers:
            signal.signal(signal.SIGTERM, run_loop)


def run_loop(*_: object) -> None:
    """The loop finds the signal's number in its wakeup socket."""
    loop = stopped_loop()
    if loop is not None:
        loop.run_forever()
