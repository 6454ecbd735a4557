"""The disk under the brokers: its counters, and the most that it can write durably."""

import mmap
import os
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from measuring import Machine

SECTOR_BYTES = 512
WRITERS = 8
WRITE_BYTES = 4 << 20
FILE_BYTES = 1 << 30
# The start of a long run fills the caches, and does not count.
LEAD_IN_SHARE = 0.25


def bytes_written(directory: Path) -> int | None:
    """Since boot, by all processes. None if the file system has no single block device."""
    device = directory.stat().st_dev
    for line in Path("/proc/diskstats").read_text(encoding="ascii").splitlines():
        fields = line.split()
        if os.makedev(int(fields[0]), int(fields[1])) == device:
            return int(fields[9]) * SECTOR_BYTES
    return None


def write_limit(directory: Path, seconds: float) -> dict[str, Any]:
    """Direct writes to new preallocated files, each followed by fdatasync, as for large batches."""
    before, started = Machine.read(), time.monotonic()
    spent = time.process_time()
    with ThreadPoolExecutor(WRITERS) as pool:
        writers = [pool.submit(write_until, directory, started + seconds) for _ in range(WRITERS)]
    ends = [end - started for writer in writers for end in writer.result()]
    lead_in = seconds * LEAD_IN_SHARE
    written = WRITE_BYTES * sum(end > lead_in for end in ends)
    run = {"megabytes_per_second": written / 1e6 / (max(ends) - lead_in), "seconds": seconds}
    return run | Machine.read().noise_since(before, time.process_time() - spent)


def write_until(directory: Path, deadline: float) -> list[float]:
    """The time at which each write was durable."""
    ends: list[float] = []
    with mmap.mmap(-1, WRITE_BYTES) as aligned:
        # A virtual disk may skip zeros.
        aligned.write(os.urandom(WRITE_BYTES))
        handle, path = tempfile.mkstemp(dir=directory)
        os.close(handle)
        file = os.open(path, os.O_WRONLY | os.O_DIRECT)
        try:
            os.posix_fallocate(file, 0, FILE_BYTES)
            while not ends or ends[-1] < deadline:
                # A fast disk goes round the file, so that the test needs a bounded amount of space.
                os.pwrite(file, aligned, len(ends) * WRITE_BYTES % FILE_BYTES)
                os.fdatasync(file)
                ends.append(time.monotonic())
        finally:
            os.close(file)
            os.unlink(path)
    return ends
