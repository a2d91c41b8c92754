"""Finds the connections and writable files that a fork would still share after its `os.register_at_fork` hooks.

Only the hooks can tell, so they run in a trial. A copy of the template marks what it has inherited and forks, and that
fork reports which marks are left. No hook runs in the template, and the copy's sockets are disconnected. A hook that
closes a connection therefore cannot end the one that the function needs if it starts without a fork.

Imported by `whisp_fork.py`. Must run on Python 3.8.
"""

from __future__ import annotations

import fcntl
import json
import os
import select
import signal
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn

import whisp_fork_check as checks
import whisp_fork_files as files
import whisp_fork_threads as native

# The time that the hooks get, in seconds.
TIMEOUT = 5
# The time that the processes of a finished trial get to exit, so that the template is not charged for their memory.
EXIT_TIMEOUT = 1
# `F_SETSIG` belongs to an open file, so a copy has the mark too, and a new file with the same descriptor lacks it.
MARK = signal.SIGRTMAX
REMEDY = "open them in the first call, or close them at the end of the top level or in an os.register_at_fork hook"


class Trial:
    """`reset` gives a process its own copies of the open files, and `fork` runs the function's hooks."""

    def __init__(
        self, opened_files: Callable[[], dict[int, str]], reset: Callable[[], None], fork: Callable[[], int]
    ) -> None:
        self.opened_files = opened_files
        self.reset = reset
        self.fork = fork

    def obstacle(self) -> str | None:
        """Why the process must not fork, as a clause."""
        suspects = self.suspects()
        try:
            shared = self.run(suspects) if suspects else []
        except OSError as error:
            return f"a trial fork has failed ({error})"
        if shared is None:
            return (
                f"its os.register_at_fork hooks have failed or taken more than {TIMEOUT} s in a trial without the "
                f"connections of its top level ({checks.listed(list(suspects.values()))}); {REMEDY}"
            )
        if shared:
            return f"its forks would share connections or writable files ({checks.listed(shared)}); {REMEDY}"
        return None

    def suspects(self) -> dict[int, str]:
        """The address or path of each descriptor through which one fork could get or destroy the data of another."""
        return {
            descriptor: address_of(descriptor) if target.startswith("socket:") else target
            for descriptor, target in self.opened_files().items()
            if target.startswith("socket:") or files.can_overwrite(descriptor, target)
        }

    def run(self, suspects: dict[int, str]) -> list[str] | None:
        """The names of what the hooks have left open, or None if they have not finished."""
        reader, writer = os.pipe()
        with open(reader, "rb", buffering=0) as report:
            try:
                copy = native.fork_without_python_hooks()
                if copy == 0:
                    self.run_in_copy(suspects, writer)
            finally:
                os.close(writer)
            poller = select.poll()
            poller.register(report, select.POLLIN)
            text = report.read(select.PIPE_BUF) if poller.poll(TIMEOUT * 1000) else b""
            if text:
                poller.poll(EXIT_TIMEOUT * 1000)
        # The group has the processes that the hooks have started.
        for kill in (os.killpg, os.kill):
            with suppress(ProcessLookupError):
                kill(copy, signal.SIGKILL)
        # The function may ignore SIGCHLD, which leaves nothing to wait for.
        with suppress(ChildProcessError):
            os.waitpid(copy, 0)
        return json.loads(text) if text else None

    def run_in_copy(self, suspects: dict[int, str], writer: int) -> NoReturn:
        try:
            os.setsid()
            self.reset()
            names = {mark(descriptor): name for descriptor, name in suspects.items()}
            fork = self.fork()
            if fork == 0:
                report_marks(names, writer)
            else:
                os.waitpid(fork, 0)
        finally:
            os._exit(0)


def mark(descriptor: int) -> int:
    """Returns the inode that the descriptor then has."""
    if not files.is_regular(descriptor):
        disconnect(descriptor)
    fcntl.fcntl(descriptor, fcntl.F_SETSIG, MARK)
    return os.fstat(descriptor).st_ino


def report_marks(names: dict[int, str], writer: int) -> None:
    """`names` has the name of each marked file by its inode."""
    kept = [descriptor for descriptor in files.open_files() if fcntl.fcntl(descriptor, fcntl.F_GETSIG) == MARK]
    shared = {names[os.fstat(descriptor).st_ino][-100:] for descriptor in kept}
    # A write of this size is atomic.
    os.write(writer, json.dumps(sorted(shared)[:5], ensure_ascii=False).encode(errors="replace"))


def disconnect(descriptor: int) -> None:
    """Replaces a socket by one whose peer has hung up."""
    own, peer = socket.socketpair()
    with own, peer:
        os.dup2(own.fileno(), descriptor, inheritable=False)


def address_of(descriptor: int) -> str:
    # With a default timeout, `socket.socket` would make the function's socket non-blocking.
    timeout = socket.getdefaulttimeout()
    socket.setdefaulttimeout(None)
    opened = socket.socket(fileno=descriptor)
    try:
        address = opened.getpeername()
    except OSError:
        address = opened.getsockname()
    finally:
        opened.detach()
        socket.setdefaulttimeout(timeout)
    return f"{address[0]}:{address[1]}" if isinstance(address, tuple) else str(address or "unnamed")
