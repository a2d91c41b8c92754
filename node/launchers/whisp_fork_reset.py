"""Gives a fork its own random seeds, file positions and timers.

Imported by `whisp_fork.py`. Must run on Python 3.8.
"""

from __future__ import annotations

import gc
import os
import signal
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

import whisp_fork_files as files

TIMERS = (signal.ITIMER_REAL, signal.ITIMER_VIRTUAL, signal.ITIMER_PROF)


class ClonedState:
    """Is collected once in the template, because reading all objects would copy their pages in a fork."""

    def __init__(self, opened: Iterable[int]) -> None:
        objects = gc.get_objects()
        # Each fork would otherwise write what is in their buffers.
        for name in ("TextIOWrapper", "BufferedWriter", "BufferedRandom"):
            apply_to_each(instances(objects, "io", name), flush, "may repeat a write")
        self.python_generators = instances(objects, "random", "Random")
        self.legacy_generators = instances(objects, "numpy.random", "RandomState")
        self.bit_generators = instances(objects, "numpy.random", "BitGenerator")
        # The garbage collector does not track all versions of this class.
        referents = gc.get_referents(*objects) if "torch" in sys.modules else []
        self.torch_generators = instances(referents, "torch", "Generator")
        self.files = [descriptor for descriptor in opened if files.is_regular(descriptor)]
        # A fork inherits no timer, and the template needs none.
        self.timers = {timer: signal.setitimer(timer, 0) for timer in TIMERS}

    def reset(self) -> None:
        equal_numbers = "get equal numbers from a random generator"
        apply_to_each(self.python_generators, lambda generator: generator.seed(new_seed()), equal_numbers)
        apply_to_each(self.bit_generators, reseed_bit_generator, equal_numbers)
        apply_to_each(self.legacy_generators, drop_cached_variate, equal_numbers)
        apply_to_each(self.torch_generators, lambda generator: generator.manual_seed(new_seed()), equal_numbers)
        # A `before` hook may have closed some.
        still_open = [descriptor for descriptor in self.files if os.path.isfile(f"/proc/self/fd/{descriptor}")]
        apply_to_each(still_open, files.reopen, "share their position in a file")

    def start_timers(self) -> None:
        for timer, setting in self.timers.items():
            signal.setitimer(timer, *setting)


def apply_to_each(items: list[Any], step: Callable[[Any], object], consequence: str) -> None:
    """A failure is only a warning, because the objects may be of the function's own classes."""
    for item in items:
        try:
            step(item)
        except Exception as error:  # noqa: BLE001
            print(f"whisp: The forks of the function {consequence}: {error!r}", file=sys.stderr)


def flush(file: Any) -> None:
    # It may be closed or detached.
    with suppress(ValueError):
        file.flush()


def new_seed() -> int:
    return int.from_bytes(os.urandom(8), "little")


def reseed_bit_generator(generator: Any) -> None:
    """This also renews the seed sequence, from which `spawn` derives further generators."""
    type(generator).__init__(generator)


def drop_cached_variate(generator: Any) -> None:
    """NumPy's legacy generator keeps the second half of a pair of normal variates."""
    generator.set_state({**generator.get_state(legacy=False), "has_gauss": 0})


def instances(objects: list[Any], module: str, name: str) -> list[Any]:
    """Those of `objects` that have the class `name`, if its module is loaded. Each is listed once."""
    wanted = vars(sys.modules[module]).get(name) if module in sys.modules else None
    if not isinstance(wanted, type):
        return []
    # `isinstance` would wake lazy proxies.
    classes = {kind for kind in map(type, objects) if type.__subclasscheck__(wanted, kind)}
    return list({id(item): item for item in objects if type(item) in classes}.values())
