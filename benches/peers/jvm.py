"""Warms Kafka's JVM, so that no measured run pays for interpreting or compiling."""

import contextlib
import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from measuring import TICKS_PER_SECOND

# A cost has stopped falling when two runs in a row are no more than this below the best before them.
TOLERANCE = 0.03
# The cost is also flat while the compiler is still at work, so its share of the CPU time must be low.
COMPILER_SHARE_MAX = 0.05


def compiler_threads(pid: int) -> dict[int, float]:
    """The CPU seconds of each JIT compiler thread; none for a process that is not a JVM."""
    threads = {}
    for path in Path(f"/proc/{pid}/task").glob("*/stat"):
        with contextlib.suppress(OSError):
            name, _, rest = path.read_text(encoding="utf-8").rpartition(")")
            if "CompilerThre" in name:
                threads[int(path.parent.name)] = sum(map(int, rest.split()[11:13])) / TICKS_PER_SECOND
    return threads


def compiler_seconds(pid: int) -> float:
    return sum(compiler_threads(pid).values())


@contextlib.contextmanager
def compiler_first(pid: int, cores: set[int]) -> Iterator[None]:
    """Shortens the warm-up: among a dozen busy threads on one core, the compiler gets little time.

    The compiler keeps `cores` afterwards, so that what it has left to do does not slow the broker down.
    """

    def place(niceness: int) -> None:
        for thread in compiler_threads(pid):
            # Raising the priority needs privileges, and the thread may have ended.
            with contextlib.suppress(OSError):
                os.sched_setaffinity(thread, cores)
                os.setpriority(os.PRIO_PROCESS, thread, niceness)

    niceness = os.getpriority(os.PRIO_PROCESS, pid)
    place(niceness - 10)
    try:
        yield
    finally:
        place(niceness)


def warm_up(run: Callable[[], tuple[float, float]], seconds_max: float) -> tuple[list[float], bool]:
    """`run` gives CPU per GB and the compiler's share. Returns the costs, and whether they settled."""
    costs: list[float] = []
    started = time.monotonic()
    while True:
        cost, compiler_share = run()
        costs.append(cost)
        is_flat = len(costs) > 2 and min(costs[-2:]) >= min(costs[:-2]) * (1 - TOLERANCE)
        if is_flat and compiler_share <= COMPILER_SHARE_MAX:
            return costs, True
        if (time.monotonic() - started) * (1 + 1 / len(costs)) > seconds_max:
            return costs, False
