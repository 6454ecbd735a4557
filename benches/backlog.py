#!/usr/bin/env python3
"""What a backlog costs: startup, memory, reads and write-back, and throughput over minutes.

The broker runs on core 0 and the clients on core 1. Needs kcat, and 30 GB of disk by default.
"""

import argparse
import contextlib
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from measuring import TARGET, Broker, Failed, run_json
from observability import metric

TYPICAL = "--partitions 100 --batch-bytes 16KiB --batches-per-request 12 --connections 8"
LARGE = "--partitions 8 --batch-bytes 1000000 --connections 8"
# The default of the Java consumer and of librdkafka.
CATCH_UP = "--fetch-bytes 50MiB"
RETENTION = {"log.retention.check.interval.ms": 1000, "log.segment.delete.delay.ms": 0}
RETAINED_BYTES = 12_000_000_000
PARTS = ("size", "reads", "sustained")


class Node:
    """A broker that can be restarted on its directory."""

    def __init__(self, binary: Path, directory: Path, settings: dict[str, int]) -> None:
        self.binary, self.directory, self.settings = binary, directory, settings
        self.broker = Broker(binary, directory, "0", settings)

    def restart(self, how: signal.Signals) -> str:
        begun = time.monotonic()
        self.broker.stop(how)
        stopped = time.monotonic() - begun
        self.broker = Broker(self.binary, self.directory, "0", self.settings)
        memory = self.broker.resident_bytes() / 1e6
        return (
            f"stop {stopped:.2f} s, startup {self.broker.start_seconds:.2f} s, then {memory:.0f} MB resident"
        )

    def command(self, words: str) -> list[str]:
        return ["taskset", "-c", "1", str(self.binary), *words.split(), "--bootstrap", self.broker.address]

    def bench(self, words: str) -> str:
        cpu, written = self.broker.cpu_seconds(), self.written_bytes()
        result = run_json(self.command(f"bench {words} --json"), "bench")["result"]
        size = result["bytes"]
        cpu, written = self.broker.cpu_seconds() - cpu, self.written_bytes() - written
        costs = f"{cpu / size * 1e9:.2f} CPU-s/GB, {written / size:.2f} bytes written per byte"
        return f"{size / result['seconds'] / 1e6:.0f} MB/s, {costs}"

    def written_bytes(self) -> int:
        counters = Path(f"/proc/{self.broker.pid}/io").read_text(encoding="ascii")
        return int(counters.split("\nwrite_bytes:")[1].split()[0])

    def total(self, name: str) -> float:
        return sum(metric(self.broker, name))

    def backlog(self) -> str:
        size, files, spans = (self.total(f"backlog_{it} ") for it in ("bytes", "files", "spans"))
        return f"{size / 1e9:.1f} GB in {files:.0f} files, {spans:.0f} spans"

    def seconds_until_no_backlog(self) -> float:
        begun = time.monotonic()
        while self.total("backlog_files ") > 0:
            if time.monotonic() > begun + 1800:
                raise Failed(f"the backlog does not go; see {self.broker.log}")
            time.sleep(0.2)
        return time.monotonic() - begun


@contextlib.contextmanager
def started(binary: Path, settings: dict[str, int]) -> Iterator[Node]:
    with tempfile.TemporaryDirectory(dir=TARGET) as scratch:
        node = Node(binary, Path(scratch) / "data", settings)
        try:
            yield node
        finally:
            node.broker.stop(signal.SIGKILL)


def size(binary: Path, gigabytes: int) -> None:
    with started(binary, {}) as node:
        print(f"Empty: {node.restart(signal.SIGTERM)}")
        for share in (0.1, 0.9):
            print(f"Produce: {node.bench(f'produce {TYPICAL} --bytes {int(gigabytes * share * 1e9)}')}")
            print(f"{node.backlog()}, SIGTERM: {node.restart(signal.SIGTERM)}")
            node.bench(f"produce {TYPICAL} --seconds 2")
            print(f"{node.backlog()}, SIGKILL under load: {node.restart(signal.SIGKILL)}")
        subprocess.run(node.command("topic delete ringmain-bench --yes"), check=True, capture_output=True)
        print(f"Its topic is deleted: the backlog is gone after {node.seconds_until_no_backlog():.1f} s")


def reads(binary: Path) -> None:
    with started(binary, {}) as node:
        node.bench(f"produce {TYPICAL} --bytes 4000000000")
        node.restart(signal.SIGTERM)
        print(f"Catch-up from {node.backlog()}: {node.bench(f'consume {CATCH_UP}')}")
        print(f"Write-back: done {node.seconds_until_no_backlog():.1f} s after the reads")
        node.restart(signal.SIGTERM)
        print(f"Catch-up from segments: {node.bench(f'consume {CATCH_UP}')}")


def sustained(binary: Path, seconds: int) -> None:
    for name, load, length in ("1 MB", LARGE, seconds // 5), ("12 x 16 KiB", TYPICAL, seconds):
        with started(binary, RETENTION) as node:
            partitions = int(load.split()[1])
            kept = RETAINED_BYTES // partitions
            settings = f"-c retention.bytes={kept * 2 // 3} -c segment.bytes={kept // 3}"
            create = node.command(f"topic create ringmain-bench -p {partitions} {settings}")
            subprocess.run(create, check=True, capture_output=True)
            kcat = [
                "taskset",
                "-c",
                "1",
                "kcat",
                "-Cq",
                "-b",
                node.broker.address,
                "-t",
                "ringmain-bench",
                "-f",
                "",
            ]
            with subprocess.Popen(kcat) as consumer:
                try:
                    result = node.bench(f"produce {load} --seconds {length}")
                    consumed = node.total("sent_bytes_total") / node.total("received_bytes_total")
                finally:
                    consumer.kill()
            print(f"{name} for {length} s: {result}; {consumed:.0%} consumed; backlog of {node.backlog()}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, default=TARGET / "release" / "ringmain")
    parser.add_argument("--only", choices=PARTS, help="one part")
    parser.add_argument("--gigabytes", type=int, default=20, help="of the largest backlog")
    parser.add_argument("--seconds", type=int, default=300, help="of the sustained load")
    args = parser.parse_args()
    if args.only in (None, "size"):
        size(args.binary, args.gigabytes)
    if args.only in (None, "reads"):
        reads(args.binary)
    if args.only in (None, "sustained"):
        sustained(args.binary, args.seconds)


if __name__ == "__main__":
    try:
        main()
    except (Failed, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"backlog.py: {error}")
