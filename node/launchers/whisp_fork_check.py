"""Finds what a function's top level has left that would not work in a fork.

Imported by `whisp_fork.py`. Must run on Python 3.8.
"""

from __future__ import annotations

import _thread
import os
import threading
import time
from collections.abc import Callable
from contextlib import suppress

import whisp_fork_files as files
import whisp_fork_helpers as helpers
import whisp_fork_threads as native

# The time that threads get to finish.
THREAD_TIMEOUT = 0.2
# The time that the threads of a pool get to stop spinning, which takes long on busy cores.
SPIN_TIMEOUT = 2.0
TRACKER_TIMEOUT = 5
POLL_INTERVAL = 0.002
LATER = "create them in the first call"
# A message that one fork writes to these could reach another.
CHANNELS = ("pipe:", "anon_inode:[eventfd]")


def obstacle(opened_files: Callable[[], dict[int, str]]) -> str | None:
    """Why the process must not fork, as a clause. It first stops the threads that their libraries start again."""
    stop_progress_monitor()
    if not within_timeout(lambda: _thread._count() == 0):
        names = [thread.name for thread in threading.enumerate() if thread is not threading.main_thread()]
        return f"its top level has left threads running ({listed(names or ['unnamed'])}); {LATER}"
    with suppress(OSError):
        helpers.stop_unused_fork_server()
    tracker = helpers.ResourceTracker()
    if has_children() and not tracker.is_only_child():
        return f"its top level has left processes running; {LATER}"
    if not within_timeout(tracker.has_started, TRACKER_TIMEOUT):
        return f"the resource tracker of multiprocessing has not started within {TRACKER_TIMEOUT} s"
    targets = [target for descriptor, target in opened_files().items() if descriptor != tracker.pipe]
    if any(mapping.is_shared_buffer() for mapping in native.mappings()):
        return "its top level has left a shared `mmap`; use `flags=mmap.MAP_PRIVATE`, or create it in the first call"
    if "anon_inode:[eventpoll]" in targets:
        return "its top level has left an event loop open; close that loop, or create it in the first call"
    if any(target.startswith(CHANNELS) for target in targets):
        return f"its top level has left pipes open, as the queues and pools of multiprocessing do; {LATER}"
    if native.thread_ids():
        native.stop_pools()
        within_timeout(native.are_all_blocked, SPIN_TIMEOUT)
    if not within_timeout(lambda: not native.unsafe_threads()):
        return (
            f"a library has left threads running that a fork would lack ({listed(native.unsafe_threads())}); "
            "let it use one thread, or call it only after the top level"
        )
    return None


def warning(opened: dict[int, str]) -> str | None:
    """What the forks use differently than an ordinary container does, as the object of "share"."""
    paths = [path for descriptor, path in opened.items() if files.becomes_appended(descriptor)]
    if not paths:
        return None
    return f"the files that its top level has opened for writing ({listed(paths)}), and append to them"


def within_timeout(condition: Callable[[], bool], timeout: float = THREAD_TIMEOUT) -> bool:
    deadline = time.monotonic() + timeout
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_INTERVAL)
    return True


def listed(names: list[str]) -> str:
    return ", ".join(sorted(set(names))[:5])


def stop_progress_monitor() -> None:
    """The first progress bar of tqdm, such as that of a loading model, starts a thread. The next one starts another."""
    for thread in threading.enumerate():
        if type(thread).__module__ == "tqdm._monitor" and hasattr(thread, "exit"):
            thread.exit()


def has_children() -> bool:
    try:
        while os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG) is not None:
            pass
    except ChildProcessError:
        return False
    return True
