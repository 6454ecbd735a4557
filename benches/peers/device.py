"""The disk under the brokers: its counters, and the most that it can write durably or read."""

import mmap
import os
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from measuring import Machine, run_json

SECTOR_BYTES = 512
WRITERS = 8
WRITE_BYTES = 4 << 20
LONG_FILE_BYTES = 1 << 30
SHORT_FILE_BYTES = 128 << 20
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


def read_limit(file: Path, file_bytes: int, cores: str) -> dict[str, Any]:
    """One pass of fio over `file`, which the first call writes: direct, with 16 reads of 1 MiB in flight."""
    command = ["taskset", "-c", cores, "fio", "--name=limit", f"--filename={file}", f"--size={file_bytes}"]
    command += ["--ioengine=io_uring", "--direct=1", "--bs=1m", "--iodepth=16", "--output-format=json"]
    if not file.exists():
        run_json([*command, "--rw=write", "--end_fsync=1"], "fio")
    run = run_json([*command, "--rw=read"], "fio")
    rate = run.pop("result")["jobs"][0]["read"]["bw_bytes"] / 1e6
    return run | {"megabytes_per_second": rate}


class Probe:
    """Direct writes to preallocated files, each followed by fdatasync, as for large batches.

    The files stay open between runs, since freeing their blocks may pause the disk.
    """

    def __init__(self, directory: Path, file_bytes: int):
        self.file_bytes = file_bytes
        self.files: list[int] = []
        # A virtual disk may skip zeros.
        self.aligned = mmap.mmap(-1, WRITE_BYTES)
        self.aligned.write(os.urandom(WRITE_BYTES))
        for _ in range(WRITERS):
            handle, path = tempfile.mkstemp(dir=directory)
            os.close(handle)
            self.files.append(os.open(path, os.O_WRONLY | os.O_DIRECT))
            os.unlink(path)
            os.posix_fallocate(self.files[-1], 0, file_bytes)

    def close(self) -> None:
        while self.files:
            os.close(self.files.pop())

    def write_limit(self, seconds: float, lead_in: float) -> dict[str, Any]:
        """The throughput of the `seconds` after `lead_in`."""
        before, started = Machine.read(), time.monotonic()
        spent = time.process_time()
        with ThreadPoolExecutor(WRITERS) as pool:
            writers = [pool.submit(self.write_until, it, started + lead_in + seconds) for it in self.files]
        writes = [(began - started, end - started) for writer in writers for began, end in writer.result()]
        # A write counts with the part of its time that is inside the window.
        inside = sum(
            max(min(end, lead_in + seconds) - max(began, lead_in), 0) / (end - began) for began, end in writes
        )
        run = {"megabytes_per_second": inside * WRITE_BYTES / 1e6 / seconds, "seconds": seconds}
        return run | Machine.read().noise_since(before, time.process_time() - spent)

    def write_until(self, file: int, deadline: float) -> list[tuple[float, float]]:
        """When each write began, and when it was durable."""
        writes: list[tuple[float, float]] = []
        while (began := time.monotonic()) < deadline:
            # A fast disk goes round the file, so that the test needs a bounded amount of space.
            os.pwrite(file, self.aligned, len(writes) * WRITE_BYTES % self.file_bytes)
            os.fdatasync(file)
            writes.append((began, time.monotonic()))
        return writes
