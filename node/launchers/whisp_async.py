"""Runs the coroutines of synchronously called handlers on one event loop, so that clients can outlive a call.

Imported by `launcher.py` and `whisp_lambda.py`. Must run on Python 3.8.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Iterator

# Importing `typing` would slow every start that has no zygote.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from asyncio import AbstractEventLoop
    from typing import TypeVar

    T = TypeVar("T")


def current_loop() -> AbstractEventLoop:
    """This thread's event loop. `asyncio.run` leaves none behind, and from Python 3.14 there is none at first."""
    # Not at the top: most actions never need them.
    import asyncio
    import warnings

    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)
            loop = asyncio.get_event_loop()
        if not loop.is_closed():
            return loop
    except RuntimeError:
        pass
    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    return loop


def complete(awaitable: Awaitable[T]) -> T:
    return current_loop().run_until_complete(awaitable)


def iterate(chunks: AsyncIterator[T]) -> Iterator[T]:
    """Closing the returned generator closes `chunks`."""
    loop = current_loop()
    try:
        while True:
            try:
                chunk = loop.run_until_complete(chunks.__anext__())
            except StopAsyncIteration:
                return
            yield chunk
    finally:
        if hasattr(chunks, "aclose"):
            loop.run_until_complete(chunks.aclose())
