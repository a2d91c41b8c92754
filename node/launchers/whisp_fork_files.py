"""The open files of a template, and how each fork gets its own.

Imported by `whisp_fork.py`. Must run on Python 3.8.
"""

from __future__ import annotations

import fcntl
import os
import socket
import stat
import sys
from collections.abc import Sequence
from contextlib import suppress


class OutputDescriptors:
    """Stdout and stderr, each with its copies, such as those of a logger that has opened `/dev/stdout`."""

    def __init__(self) -> None:
        targets = open_files()
        self.streams = [
            [stream, *(copy for copy, target in targets.items() if copy > 2 and target == targets.get(stream))]
            for stream in (1, 2)
        ]

    def has(self, descriptor: int) -> bool:
        return any(descriptor in copies for copies in self.streams)

    def redirect(self, pipes: Sequence[int]) -> None:
        """Makes `pipes` stdout and stderr, and closes their present descriptors."""
        for stream in (sys.__stdout__, sys.__stderr__):
            if stream is not None and not stream.closed:
                # Nobody reads the template's own pipes once its first fork has ended.
                with suppress(OSError):
                    stream.flush()
        for index, pipe in enumerate(pipes):
            for copy in self.streams[index]:
                os.dup2(pipe, copy, inheritable=copy <= 2 or os.get_inheritable(copy))
            os.close(pipe)


def open_files() -> dict[int, str]:
    """The path of each descriptor, or a name such as `pipe:[1234]`."""
    files = {}
    for name in os.listdir("/proc/self/fd"):
        # The descriptor of the listing is closed by now.
        with suppress(OSError):
            files[int(name)] = os.readlink(f"/proc/self/fd/{name}")
    return files


def is_regular(descriptor: int) -> bool:
    return stat.S_ISREG(os.fstat(descriptor).st_mode)


def access_mode(descriptor: int) -> int:
    return fcntl.fcntl(descriptor, fcntl.F_GETFL) & (os.O_ACCMODE | os.O_APPEND)


def can_overwrite(descriptor: int, path: str) -> bool:
    """The shared values of `multiprocessing` do not count, because they are made for several processes."""
    is_shared_value = os.path.basename(path).startswith("pym-") and path.endswith(" (deleted)")
    return is_regular(descriptor) and access_mode(descriptor) & os.O_ACCMODE == os.O_RDWR and not is_shared_value


def becomes_appended(descriptor: int) -> bool:
    return is_regular(descriptor) and access_mode(descriptor) == os.O_WRONLY


def disconnect(descriptor: int) -> None:
    """Replaces a socket by one whose peer has hung up."""
    own, peer = socket.socketpair()
    with own, peer:
        os.dup2(own.fileno(), descriptor, inheritable=False)


def reopen(descriptor: int) -> None:
    """The forks would otherwise share its position and its `flock`. If they can only write it, they append to it."""
    flags = access_mode(descriptor)
    if flags == os.O_WRONLY:
        flags |= os.O_APPEND
    own = os.open(f"/proc/self/fd/{descriptor}", flags)
    os.lseek(own, os.lseek(descriptor, 0, os.SEEK_CUR), os.SEEK_SET)
    os.dup2(own, descriptor, inheritable=os.get_inheritable(descriptor))
    os.close(own)
