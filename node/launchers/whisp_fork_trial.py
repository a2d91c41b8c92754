"""Finds the connections and writable files that a fork would still share after its `os.register_at_fork` hooks.

Only the hooks can tell, so they run in a trial. A copy of the template marks what it has inherited and forks, and that
fork reports which marks are left. No hook runs in the template, and the copy's sockets are disconnected. A hook that
closes a connection therefore cannot end the one that the function needs if it starts without a fork.

Imported by `whisp_fork.py`. Must run on Python 3.8.
"""

from __future__ import annotations

import fcntl
import gc
import json
import os
import select
import signal
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple, NoReturn

import whisp_fork_check as checks
import whisp_fork_files as files
import whisp_fork_threads as native

# The time that the hooks get, in seconds.
TIMEOUT = 5
# The time that the processes of a finished trial get to exit, so that the template is not charged for their memory.
EXIT_TIMEOUT = 1
# `F_SETSIG` belongs to an open file, so a copy has the mark too, and a new file with the same descriptor lacks it.
MARK = signal.SIGRTMAX
REMEDY = (
    "open them in the first call, or close them at the end of the top level or in an os.register_at_fork hook, "
    "and `del` any HTTP response that the top level keeps"
)


class Trial(NamedTuple):
    opened_files: Callable[[], dict[int, str]]
    # Gives a process its own copies of the open files.
    reset: Callable[[], None]
    # Runs the function's hooks.
    fork: Callable[[], int]
    memory_limit: int

    def obstacle(self) -> str | None:
        """Why the process must not fork, as a clause."""
        suspects = self.suspects()
        # A hook that closes the database would roll that transaction back in the template's own files.
        journals = [name for name in suspects.values() if name.endswith("-journal")]
        if journals:
            return f"its top level has left a transaction open ({checks.listed(journals)}); commit it"
        try:
            shared = self.run() if suspects else []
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

    def run(self) -> list[str] | None:
        """The names of what the hooks have left open, or None if they have not finished."""
        reader, writer = os.pipe()
        with open(reader, "rb", buffering=0) as pipe:
            try:
                copy = native.fork_without_python_hooks()
                if copy == 0:
                    self.run_in_copy(writer)
            finally:
                os.close(writer)
            poller = select.poll()
            poller.register(pipe, select.POLLIN)
            text = pipe.read(select.PIPE_BUF) if poller.poll(TIMEOUT * 1000) else b""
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

    def run_in_copy(self, writer: int) -> NoReturn:
        """Forks twice if an `after_in_parent` hook opens something, because the second fork would inherit that."""
        try:
            os.setsid()
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            self.reset()
            names: dict[int, str] = {}
            for _ in range(2):
                unmarked = {it: name for it, name in self.suspects().items() if not is_marked(it)}
                names.update({mark(descriptor): name for descriptor, name in unmarked.items()})
                if unmarked and not self.passes_fork(names, writer):
                    break
            else:
                report(set(), writer)
        finally:
            os._exit(0)

    def passes_fork(self, names: dict[int, str], writer: int) -> bool:
        """`names` has the name of each marked file by its inode. The fork reports those that it still has."""
        fork = self.fork()
        if fork != 0:
            return os.waitpid(fork, 0)[1] == 0
        if marked_files() and has_room_for_collection(self.memory_limit):
            # Some clients abandon their sockets in a fork instead of closing them.
            gc.unfreeze()
            gc.collect()
        shared = {names[os.fstat(descriptor).st_ino] for descriptor in marked_files()}
        if shared:
            report(shared, writer)
        os._exit(1 if shared else 0)


def mark(descriptor: int) -> int:
    """Returns the inode that the descriptor then has."""
    if not files.is_regular(descriptor):
        files.disconnect(descriptor)
    fcntl.fcntl(descriptor, fcntl.F_SETSIG, MARK)
    return os.fstat(descriptor).st_ino


def is_marked(descriptor: int) -> bool:
    return fcntl.fcntl(descriptor, fcntl.F_GETSIG) == MARK


def marked_files() -> list[int]:
    return list(filter(is_marked, files.open_files()))


def has_room_for_collection(limit: int) -> bool:
    """A collection may copy every page of the process, and the copies count against the memory limit."""
    with open("/proc/self/statm") as statm:
        resident, of_files = map(int, statm.read().split()[1:3])
    return (resident - of_files) * os.sysconf("SC_PAGE_SIZE") < limit * 0.4


def report(names: set[str], writer: int) -> None:
    shortened = sorted(name[-100:] for name in names)[:5]
    # A write of this size is atomic.
    os.write(writer, json.dumps(shortened, ensure_ascii=False).encode(errors="replace"))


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
