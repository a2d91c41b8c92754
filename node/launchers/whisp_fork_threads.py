"""Stops the thread pools of native libraries before a fork, and names the threads that a fork would miss.

Imported by `whisp_fork_check.py` and `whisp_fork_trial.py`. Must run on Python 3.8.
"""

from __future__ import annotations

import ctypes
import os
from contextlib import suppress
from typing import NamedTuple

# The runtimes of GCC, LLVM and Intel. Wheels add a hash to these names.
OPENMP_LIBRARIES = ("libgomp", "libomp", "libiomp")
# After a soft pause, LLVM's runtime keeps its threads.
OMP_PAUSE_HARD = 2
# The owners of threads that cannot be stopped, and that a fork does without or starts again. PyTorch names the threads
# of its other pools, so they do not match.
FORK_SAFE_OWNERS = ("jemalloc_bg_thd", "libtorch_cpu", "libpthreadpool")
SYSTEM_LIBRARIES = ("libc.", "libc-", "libpthread.", "libpthread-", "libstdc++", "libgcc_s", "ld-")
# How much of a thread's stack is searched for its library.
STACK_BYTES = 4096


class Mapping(NamedTuple):
    start: int
    end: int
    permissions: str
    path: str

    def is_code(self) -> bool:
        return "x" in self.permissions

    def is_shared_buffer(self) -> bool:
        """Whether it is anonymous memory that a fork would write to as well."""
        return self.permissions == "rw-s" and self.path == "/dev/zero (deleted)"


def thread_ids() -> list[int]:
    """All threads except the main one."""
    return [int(name) for name in os.listdir("/proc/self/task") if int(name) != os.getpid()]


def are_all_blocked() -> bool:
    return all(read_task(thread, "syscall") != "running" for thread in thread_ids())


def stop_pools() -> None:
    """GCC's OpenMP would wait forever for its threads in a fork. OpenBLAS stops its own before any fork."""
    for path in {mapping.path for mapping in mappings()}:
        if os.path.basename(path).startswith(OPENMP_LIBRARIES):
            pause = getattr(ctypes.CDLL(path), "omp_pause_resource_all", None)
            if pause is not None:
                pause(OMP_PAUSE_HARD)
    with suppress(OSError):
        child = fork_without_python_hooks()
        if child == 0:
            os._exit(0)
        os.waitpid(child, 0)


def fork_without_python_hooks() -> int:
    """Unlike `os.fork`, this runs only the hooks of native libraries."""
    child: int = ctypes.PyDLL(None, use_errno=True).fork()
    if child < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return child


def unsafe_threads() -> list[str]:
    """The name of each such thread, or its library if it has only the name of the process."""
    threads = thread_ids()
    mapped = mappings() if threads else []
    owners = []
    for thread in threads:
        name = read_task(thread, "comm")
        if name and name == read_task(os.getpid(), "comm"):
            name = waiting_library(thread, mapped) or name
        owners.append(name)
    return [owner for owner in owners if owner and not owner.startswith(FORK_SAFE_OWNERS)]


def waiting_library(thread: int, mapped: list[Mapping]) -> str | None:
    """The innermost library on the stack of a blocked thread, apart from those of the system."""
    fields = read_task(thread, "syscall").split()
    if len(fields) < 3:
        return None  # It is running.
    stack_pointer, program_counter = (int(field, 16) for field in fields[-2:])
    libraries = [it for it in mapped if it.is_code() and not os.path.basename(it.path).startswith(SYSTEM_LIBRARIES)]
    try:
        # Unlike a pointer, this cannot crash if the thread has just ended.
        with open("/proc/self/mem", "rb", buffering=0) as memory:
            stack = os.pread(memory.fileno(), STACK_BYTES, stack_pointer)
    except OSError:
        return None
    for address in (program_counter, *memoryview(stack).cast("P")):
        for library in libraries:
            if library.start <= address < library.end:
                return os.path.basename(library.path)
    return None


def mappings() -> list[Mapping]:
    """Those of files."""
    with open("/proc/self/maps", errors="replace") as maps:
        rows = [line.rstrip("\n").split(None, 5) for line in maps if "/" in line]
    found = []
    for addresses, permissions, *_, path in rows:
        start, end = (int(address, 16) for address in addresses.split("-"))
        found.append(Mapping(start, end, permissions, path))
    return found


def read_task(thread: int, file: str) -> str:
    """Empty if the thread has ended."""
    try:
        with open(f"/proc/self/task/{thread}/{file}", errors="replace") as text:
            return text.read().strip()
    except OSError:
        return ""
