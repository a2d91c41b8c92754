"""Makes a launcher the template of its function: after the top level has run, it forks once for each container.

Imported by `launcher.py` before the function's code. Must run on Python 3.8. The other side is
`node/runtime/containers/src/backend/process/fork_server.rs`.
"""

from __future__ import annotations

import array
import gc
import os
import select
import signal
import socket
import sys
import traceback
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import whisp_fork_check as checks
import whisp_fork_files as files
import whisp_fork_reset as resets
import whisp_fork_trial as trials

# A fork's connection and the pipe for its exit code. Its stdout and stderr follow, unless it keeps the template's.
MAX_DESCRIPTORS = 4
# Without this, Hugging Face's tokenizers would start threads that no fork has.
SERIAL_TOKENIZERS = ("TOKENIZERS_PARALLELISM", "false")


class Template:
    """`on_fork` gets the connection of a new fork. It runs before the function's own `os.register_at_fork` hooks."""

    def __init__(self, on_fork: Callable[[socket.socket], None], memory_limit: int) -> None:
        self.on_fork = on_fork
        self.memory_limit = memory_limit
        self.has_serial_tokenizers = SERIAL_TOKENIZERS[0] not in os.environ
        os.environ.setdefault(*SERIAL_TOKENIZERS)
        self.cloned: resets.ClonedState | None = None
        self.launcher_files = files.open_files()
        self.output = files.OutputDescriptors()
        # The descriptor of the connection, while a fork is being made for the node.
        self.pending: int | None = None
        # The function's sockets at that time, with their targets.
        self.sockets: dict[int, str] = {}
        # The pipe for the exit code of each fork, by its process ID.
        self.exit_pipes: dict[int, int] = {}
        # The template's other descriptors, which no fork keeps.
        self.private: list[int] = []
        self.restore_signals: Callable[[], None] = lambda: None
        os.register_at_fork(after_in_child=self.enter_fork)

    def prepare(self, log: Callable[[str], None]) -> bool:
        """Returns whether the process can fork, now that the top level has run."""
        if self.has_serial_tokenizers and os.environ.get(SERIAL_TOKENIZERS[0]) == SERIAL_TOKENIZERS[1]:
            del os.environ[SERIAL_TOKENIZERS[0]]
        # The function may have frozen its objects, which would hide them.
        gc.unfreeze()
        gc.collect()
        self.output = files.OutputDescriptors()
        obstacle = checks.obstacle(self.opened_files) or self.prepare_clones()
        if obstacle is not None:
            log(f"whisp: The function starts without a fork, because {obstacle}.")
            return False
        warning = checks.warning(self.opened_files())
        if warning is not None:
            log(f"whisp: All forks of the function share {warning}.")
        return True

    def prepare_clones(self) -> str | None:
        """Collects what each fork resets. If the forks would share too much, it undoes that and returns the reason."""
        self.cloned = resets.ClonedState(self.opened_files())
        # A collection in a fork would otherwise copy every page that has an object.
        gc.freeze()
        trial = trials.Trial(self.opened_files, self.cloned.reset, fork_with_strict_hooks, self.memory_limit)
        obstacle = trial.obstacle()
        if obstacle is not None:
            gc.unfreeze()
            self.cloned.start_timers()
        return obstacle

    def opened_files(self) -> dict[int, str]:
        """What the top level has opened, apart from copies of stdout and stderr."""
        opened = files.open_files().items() - self.launcher_files.items()
        return {descriptor: target for descriptor, target in opened if not self.output.has(descriptor)}

    def serve(self, connection: socket.socket) -> bytes | None:
        """Forks for each request. Returns None in a fork. In the template, it returns what else the node has sent."""
        exits = self.watch_exits()
        poller = select.poll()
        for descriptor in (exits, connection.fileno()):
            poller.register(descriptor, select.POLLIN)
        while True:
            ready = dict(poller.poll())
            if exits in ready:
                os.read(exits, 65536)
            self.report_exits()
            if connection.fileno() not in ready:
                continue
            message, descriptors = receive(connection)
            if not descriptors:
                self.stop_serving()
                return message
            if self.fork(*descriptors):
                return None

    def watch_exits(self) -> int:
        """Returns a pipe that is readable after a child has ended. A handler would miss other threads' signals."""
        exits, wakeup = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        self.private += [exits, wakeup]
        previous_wakeup = signal.set_wakeup_fd(wakeup, warn_on_full_buffer=False)
        previous_handler = signal.signal(signal.SIGCHLD, lambda *_: None)

        def restore() -> None:
            signal.set_wakeup_fd(previous_wakeup)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL if previous_handler is None else previous_handler)

        self.restore_signals = restore
        return exits

    def stop_serving(self) -> None:
        self.restore_signals()
        if self.cloned is not None:
            self.cloned.start_timers()
        for descriptor in (*self.private, *self.exit_pipes.values()):
            os.close(descriptor)
        self.private, self.exit_pipes = [], {}

    def report_exits(self) -> None:
        for pid in list(self.exit_pipes):
            ended, status = os.waitpid(pid, os.WNOHANG)
            if not ended:
                continue
            code = 128 + os.WTERMSIG(status) if os.WIFSIGNALED(status) else os.WEXITSTATUS(status)
            # The pipe is broken if the node has killed that fork.
            with open(self.exit_pipes.pop(pid), "wb", buffering=0) as pipe, suppress(BrokenPipeError):
                pipe.write(bytes([code]))

    def fork(self, connection: int, exit_pipe: int, *output: int) -> bool:
        """Returns true in the fork. Its log also gets what the template's hooks print."""
        opened = self.opened_files().items()
        received = (connection, *output)
        self.sockets = {it: target for it, target in opened if target.startswith("socket:") and it not in received}
        own_output = [os.dup(target) for target, _ in enumerate(output, 1)]
        self.output.redirect(output)
        self.pending = connection
        try:
            pid = fork_with_strict_hooks()
        except OSError:
            traceback.print_exc()
            pid = None
        self.pending = None
        if pid == 0:
            for descriptor in (exit_pipe, *own_output):
                os.close(descriptor)
            return True
        os.close(connection)
        self.output.redirect(own_output)
        if pid is None:
            os.close(exit_pipe)
        else:
            self.exit_pipes[pid] = exit_pipe
        return False

    def enter_fork(self) -> None:
        connection, self.pending = self.pending, None
        if connection is None:
            return  # The function itself has forked.
        os.setsid()
        if self.sockets:
            # The hooks see what they saw in the trial. A pool would otherwise reuse a connection that still works.
            for descriptor, _ in self.sockets.items() & files.open_files().items():
                files.disconnect(descriptor)
        self.stop_serving()
        self.on_fork(socket.socket(fileno=connection))
        if self.cloned is not None:
            self.cloned.reset()


def fork_with_strict_hooks() -> int:
    """Python ignores the exception of a hook, after which the fork would serve calls without what the hook sets up."""
    failures: list[type] = []
    report = sys.unraisablehook

    def note(failure: Any) -> None:
        report(failure)
        if os.getpid() != template:
            failures.append(failure.exc_type)

    template = os.getpid()
    sys.unraisablehook = note
    try:
        pid = os.fork()
    finally:
        if sys.unraisablehook is note:
            sys.unraisablehook = report
    if failures:
        print("whisp: The fork ends, because an os.register_at_fork hook has failed.", file=sys.stderr, flush=True)
        os._exit(1)
    return pid


def receive(connection: socket.socket) -> tuple[bytes, list[int]]:
    descriptors = array.array("i")
    space = socket.CMSG_SPACE(MAX_DESCRIPTORS * descriptors.itemsize)
    message, ancillary, _, _ = connection.recvmsg(1, space, socket.MSG_CMSG_CLOEXEC)
    for _, _, data in ancillary:
        descriptors.frombytes(data)
    return message, list(descriptors)
