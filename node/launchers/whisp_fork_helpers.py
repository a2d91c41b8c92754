"""Handles the helper processes of `multiprocessing`, which Python 3.14 starts for any lock or pool.

Imported by `whisp_fork_check.py`. Must run on Python 3.8.
"""

from __future__ import annotations

import fcntl
import os
import signal
import sys
import termios
from typing import Any


class ResourceTracker:
    """It stays with the template, because it would remove the top level's semaphores when it ends.

    Nothing is read from its pipe in a fork, so no message can reach the wrong one.
    """

    def __init__(self) -> None:
        tracker = singleton("multiprocessing.resource_tracker", "_resource_tracker")
        if getattr(tracker, "_pid", None) is not None:
            # This sends a probe, for which `has_started` waits.
            tracker.ensure_running()
        self.pid: int | None = getattr(tracker, "_pid", None)
        self.pipe: int | None = getattr(tracker, "_fd", None)

    def has_started(self) -> bool:
        """Until it reads its pipe, its memory grows, for which a template's limit has no room."""
        return self.pipe is None or not any(fcntl.ioctl(self.pipe, termios.FIONREAD, bytes(4)))

    def is_only_child(self) -> bool:
        try:
            with open(f"/proc/self/task/{os.getpid()}/children") as children:
                return children.read().split() == [str(self.pid)]
        except OSError:
            return False


def stop_unused_fork_server() -> None:
    """A closed pool leaves that process behind. The next pool starts another."""
    server = singleton("multiprocessing.forkserver", "_forkserver")
    pid = getattr(server, "_forkserver_pid", None)
    if pid is None or sys.modules["multiprocessing"].active_children():
        return
    # `_stop` alone would wait for all processes that its workers have left.
    os.kill(pid, signal.SIGKILL)
    server._stop()


def singleton(module: str, name: str) -> Any:
    """None unless the function has imported `module`."""
    return getattr(sys.modules.get(module), name, None)
