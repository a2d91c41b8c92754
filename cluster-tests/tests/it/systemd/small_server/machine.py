"""Commands in the guest, and what its kernel says about the node's containers."""

import os
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

MB = 1 << 20
SERVICE = Path("/sys/fs/cgroup/system.slice/whisp.service")
TIMEOUT_SECONDS = 120


def run(command: str, status: int = 0) -> str:
    """Returns both outputs of a shell command, which must exit with `status`."""
    environment = {**os.environ, "HOME": "/root"}
    done = subprocess.run(["sh", "-ec", f"exec 2>&1; {command}"], env=environment, stdout=subprocess.PIPE, text=True)
    assert done.returncode == status, f"`{command}` exited with {done.returncode}:\n{done.stdout}"
    return done.stdout.strip()


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.5)


def counters(file: Path) -> dict[str, int]:
    return {name: int(value) for name, value in map(str.split, file.read_text().splitlines())}


@dataclass(frozen=True)
class Cgroup:
    path: Path

    def limit(self) -> int:
        return int((self.path / "memory.max").read_text())

    def memory(self, counter: str) -> int:
        return counters(self.path / "memory.stat")[counter]

    def is_frozen(self) -> bool:
        return counters(self.path / "cgroup.events")["frozen"] == 1

    def wait_until_shrunk(self, limit: int) -> None:
        what = f"{self.path.name} is paused with less than {limit // MB} MB"
        wait_until(what, lambda: self.is_frozen() and self.limit() < limit)


def read_all(folder: Path, pattern: str) -> dict[Path, str]:
    """Reads the matching files of the kernel, which may vanish meanwhile, until two passes agree."""
    previous = None
    while True:
        with suppress(OSError):
            current = {file: file.read_text().strip() for file in folder.glob(pattern)}
            if current == previous:
                return current
            previous = current


def container_limits() -> list[int]:
    """A sandbox that is only prepared runs no user's code, and has no limit yet."""
    return [int(limit) for limit in read_all(SERVICE, "whisp-w*/*/memory.max").values() if limit != "max"]


def attached_loop_devices() -> list[str]:
    return [file.parts[3] for file in read_all(Path("/sys/block"), "loop*/loop/backing_file")]


def oom_kills() -> int:
    return counters(Path("/proc/vmstat"))["oom_kill"]


def free_disk() -> int:
    stat = os.statvfs("/var/lib/whisp")
    return stat.f_bavail * stat.f_frsize
