"""The disk under the brokers: its counters, and the most that it can write durably or read."""

import contextlib
import os
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

from measuring import Failed, run_json

SECTOR_BYTES = 512
WRITERS = 8
WRITER_FILE_BYTES = 2 << 30
# Transparent huge pages, which the broker's buffers have. Scattered pages make smaller disk requests.
FIO = ("env", "GLIBC_TUNABLES=glibc.malloc.hugetlb=1", "fio", "--name=limit", "--output-format=json")
DIRECT = ("--ioengine=io_uring", "--direct=1")
# The start of a long run fills the caches, and does not count.
LEAD_IN_SHARE = 0.25
SAMPLE_SECONDS = 0.1


class Counters(NamedTuple):
    """Since boot, by all processes."""

    at: float
    bytes_read: int
    bytes_written: int
    # Reads and writes as the device gets them, which is how a cloud volume counts.
    operations: int
    # The same before the kernel merges them, which is how its own limits count.
    unmerged_operations: int

    def rates_since(self, before: "Counters") -> tuple[float, ...]:
        """Bytes and both counts of operations a second, in both directions."""
        moved = self.bytes_read + self.bytes_written - before.bytes_read - before.bytes_written
        operations = self.operations - before.operations
        unmerged = self.unmerged_operations - before.unmerged_operations
        return tuple(it / (self.at - before.at) for it in (moved, operations, unmerged))


def counters(directory: Path) -> Counters | None:
    """None if the file system has no single block device."""
    device = directory.stat().st_dev
    for line in Path("/proc/diskstats").read_text(encoding="ascii").splitlines():
        fields = line.split()
        if os.makedev(int(fields[0]), int(fields[1])) == device:
            read, written = (int(fields[at]) * SECTOR_BYTES for at in (5, 9))
            operations, merged = (int(fields[at]) + int(fields[at + 4]) for at in (3, 4))
            return Counters(time.monotonic(), read, written, operations, operations + merged)
    return None


def bytes_written(directory: Path) -> int | None:
    found = counters(directory)
    return found.bytes_written if found else None


@contextlib.contextmanager
def sampled(directory: Path, cores: str) -> Iterator[list[Counters]]:
    """The counters at the start, every `SAMPLE_SECONDS` and at the end, read by a thread on `cores`."""
    samples: list[Counters] = []
    is_over = threading.Event()

    def sample() -> None:
        if not (found := counters(directory)):
            raise Failed(f"{directory} has no block device")
        samples.append(found)

    def keep_sampling() -> None:
        subprocess.check_output(["taskset", "-cp", cores, str(threading.get_native_id())])
        while not is_over.wait(SAMPLE_SECONDS):
            sample()

    sample()
    with ThreadPoolExecutor(1) as pool:
        try:
            sampler = pool.submit(keep_sampling)
            yield samples
        finally:
            is_over.set()
    sampler.result()
    sample()


def read_limit(file: Path, file_bytes: int, cores: str) -> dict[str, Any]:
    """One pass of fio over `file`, which the first call writes: direct, with 16 reads of 1 MiB in flight."""
    command = ["taskset", "-c", cores, *FIO, *DIRECT, f"--filename={file}", f"--size={file_bytes}"]
    command += ["--bs=1m", "--iodepth=16"]
    if not file.exists():
        run_json([*command, "--rw=write", "--end_fsync=1"], "fio")
    run = run_json([*command, "--rw=read"], "fio")
    rate = run.pop("result")["jobs"][0]["read"]["bw_bytes"] / 1e6
    return run | {"megabytes_per_second": rate}


def write_limit(directory: Path, seconds: float) -> dict[str, Any]:
    """fio's mean rate after the lead-in: direct writes of 4 MiB, each followed by fdatasync.

    The files are new, like a broker's segments: a virtual disk overwrites blocks faster than it adds them.
    """
    lead_in_ms, rest_ms = (round(1000 * seconds * it) for it in (LEAD_IN_SHARE, 1 - LEAD_IN_SHARE))
    command = [*FIO, *DIRECT, f"--directory={directory}", f"--size={WRITER_FILE_BYTES}", "--rw=write"]
    command += ["--bs=4m", "--fdatasync=1", f"--numjobs={WRITERS}", "--group_reporting"]
    command += ["--unlink=1", "--time_based", f"--ramp_time={lead_in_ms}ms", f"--runtime={rest_ms}ms"]
    run = run_json(command, "fio")
    # Freeing the blocks may pause the disk, which is not to fall into the next run.
    os.sync()
    rate = run.pop("result")["jobs"][0]["write"]["bw_bytes"] / 1e6
    return run | {"megabytes_per_second": rate, "seconds": rest_ms / 1000}
