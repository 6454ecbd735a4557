#!/usr/bin/env python3
"""What clustering costs: an idle node with 1,000 replicas, and a single node beside an earlier build."""

import argparse
import json
import os
import random
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

TARGET = Path(__file__).resolve().parent.parent / os.environ.get("CARGO_TARGET_DIR", "target")
IDLE_SECONDS = 20
LOADS = {
    "one record per batch": "--partitions 100 --batch-bytes 1 --connections 16 --in-flight 4",
    "1 MB batches": "--partitions 8 --batch-bytes 1000000 --connections 8 --in-flight 4",
}


@contextmanager
def started(binary: str, arguments: str) -> Iterator[dict[str, str]]:
    """Runs a server on a new directory, and yields the fields of its ready line."""
    with tempfile.TemporaryDirectory(dir=TARGET) as data:
        command = [binary, *arguments.split(), "--data-dir", data]
        quiet = {**os.environ, "RINGMAIN_LOG": "error"}
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=quiet) as process:
            try:
                assert process.stdout
                yield dict(word.split("=", 1) for word in process.stdout.readline().split() if "=" in word)
            finally:
                process.terminate()


def cpu_seconds(pid: str) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def produce(binary: str, bootstrap: str, load: str) -> float:
    """Records per second, from a client on core 1."""
    command = [
        "taskset",
        "-c",
        "1",
        binary,
        "bench",
        "produce",
        "--json",
        "--bootstrap",
        bootstrap,
        *load.split(),
    ]
    return float(json.loads(subprocess.check_output(command))["records_per_second"])


def measure_idle(binary: str) -> None:
    with started(binary, "cluster dev --nodes 3 --port 0") as cluster:
        bootstrap = cluster["bootstrap"].split(",")[0]
        create = ["topic", "create", "idle", "--partitions", "1000", "--bootstrap"]
        subprocess.run([binary, *create, bootstrap], check=True)
        produce(
            binary,
            bootstrap,
            "--topic idle --partitions 1000 --batch-bytes 1 --records 3000 --warm-up-seconds 0",
        )
        time.sleep(10)
        before = {pid: cpu_seconds(pid) for pid in cluster["pids"].split(",")}
        time.sleep(IDLE_SECONDS)
        for node, (pid, seconds) in enumerate(before.items(), 1):
            resident = int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
            share = (cpu_seconds(pid) - seconds) / IDLE_SECONDS
            print(f"node {node}: {share:.1%} of a core, {resident / 1e6:.0f} MB")


def compare(binary: str, baseline: str, pairs: int) -> None:
    serve = "serve --cores 0 --listen 127.0.0.1:0 --admin 127.0.0.1:0"
    for name, load in LOADS.items():
        with started(binary, serve) as new, started(baseline, serve) as old:
            ratios = []
            for _ in range(1 + pairs):
                order = random.sample([new["kafka"], old["kafka"]], 2)
                rates = {
                    to: produce(binary, to, f"--topic t --seconds 1 --warm-up-seconds 0 {load}")
                    for to in order
                }
                ratios.append(rates[new["kafka"]] / rates[old["kafka"]])
        low, median, high = statistics.quantiles(ratios[1:])  # the first pair warms up
        print(
            f"{name}: {median:.2f} of the baseline's throughput (quartiles {low:.2f} to {high:.2f})",
            flush=True,
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default=str(TARGET / "release" / "ringmain"))
    parser.add_argument(
        "--baseline", help="compare a single node with this build, instead of measuring idle nodes"
    )
    parser.add_argument("--pairs", type=int, default=15)
    args = parser.parse_args()
    if args.baseline:
        compare(args.binary, args.baseline, args.pairs)
    else:
        measure_idle(args.binary)


if __name__ == "__main__":
    main()
