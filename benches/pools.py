#!/usr/bin/env python3
"""What a core pool does for a topic's latency beside a neighbour that produces gzip batches without pause.

The broker runs on two cores, and each round measures the topic alone, beside the neighbour, and beside it
in a pool of the second core. On a host without further cores, the neighbour's generator shares the first
core and the topic's the second.
"""

import argparse
import dataclasses
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

from measuring import TARGET, Broker, Failed, progress, run_json, spread

TOPIC = "--topic quiet --batch-bytes 1 --connections 2"
NEIGHBOUR = "--topic noisy --compression gzip --record-size 100 --batch-bytes 256KiB --connections 8"
WARM_UP_SECONDS = 3
ALONE, SHARED, POOLED = "alone", "without a pool", "in a pool"


@dataclasses.dataclass
class Run:
    p50_ms: float
    p99_ms: float
    neighbour_megabytes_per_second: float
    # From 0 to 1 for each of the broker's cores, with the time of its worker threads and of the clients.
    busy: list[float]


def core_ticks(cores: list[int]) -> list[tuple[int, int]]:
    """Idle and total."""
    rows = {line.split()[0]: line.split()[1:9] for line in Path("/proc/stat").read_text("ascii").splitlines()}
    ticks = [[int(field) for field in rows[f"cpu{core}"]] for core in cores]
    return [(fields[3] + fields[4], sum(fields)) for fields in ticks]


def check_isolation(broker: Broker) -> None:
    with urllib.request.urlopen(f"http://{broker.admin}/v1/cores") as response:
        cores = json.load(response)["nodes"][0]["cores"]
    topics = [[topic["topic"] for topic in core["topics"]] for core in cores]
    if topics != [["noisy"], ["quiet"]]:
        raise Failed(f"the pool is not in effect: the cores have {topics}")


def measure(args: argparse.Namespace, case: str) -> Run:
    available = sorted(os.sched_getaffinity(0))
    if len(available) < 2:
        raise Failed("it needs two cores")
    cores = available[:2]
    neighbour_core, topic_core = available[2:4] if len(available) >= 4 else cores
    settings: dict[str, int | str] = {"ringmain.commit.log.bytes": 64 << 20}
    if case == POOLED:
        settings["ringmain.pool.quiet.cores"] = f'"{cores[1]}"'
    with tempfile.TemporaryDirectory(dir=args.directory, prefix="ringmain-pools-") as home:
        broker = Broker(args.binary, Path(home) / "data", f"{cores[0]},{cores[1]}", settings)

        def command(core: int, words: str) -> list[str]:
            return [
                "taskset",
                "-c",
                str(core),
                str(args.binary),
                *words.split(),
                "--bootstrap",
                broker.address,
            ]

        def bench(core: int, words: str, seconds: int) -> list[str]:
            timing = f"--warm-up-seconds {WARM_UP_SECONDS} --seconds {seconds}"
            return command(core, f"bench produce {words} {timing} --json")

        neighbour = None
        try:
            pool = "--config ringmain.pool=quiet" if case == POOLED else ""
            for words in (f"quiet --partitions 2 {pool}", "noisy --partitions 8"):
                subprocess.run(
                    command(topic_core, f"topic create {words}"), check=True, stdout=subprocess.DEVNULL
                )
            if case != ALONE:
                load = bench(neighbour_core, NEIGHBOUR, args.seconds + 2)
                neighbour = subprocess.Popen(load, stdout=subprocess.PIPE)
                time.sleep(1)
            before = core_ticks(cores)
            topic = run_json(
                bench(topic_core, f"{TOPIC} --rate {args.rate}", args.seconds), "the topic's load"
            )
            ticks = zip(before, core_ticks(cores), strict=True)
            busy = [1 - (now[0] - then[0]) / (now[1] - then[1]) for then, now in ticks]
            if case == POOLED:
                check_isolation(broker)
            rate = 0.0
            if neighbour:
                printed = neighbour.communicate()[0]
                if neighbour.returncode != 0:
                    raise Failed("the neighbour's load failed; see above")
                result = json.loads(printed)
                rate = result["bytes"] / result["seconds"] / 1e6
        finally:
            if neighbour:
                neighbour.kill()
                neighbour.wait()
            broker.stop()
    latency = topic["result"]["latency_ms"]
    return Run(latency["p50"], latency["p99"], rate, busy)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, default=TARGET / "release" / "ringmain")
    parser.add_argument("--directory", type=Path, default=TARGET, help="on the disk to use")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=8, help="of each measurement")
    parser.add_argument("--rate", type=int, default=1000, help="of the topic, in records per second")
    args = parser.parse_args()
    runs: dict[str, list[Run]] = {ALONE: [], SHARED: [], POOLED: []}
    for number in range(1, args.rounds + 1):
        for case, results in runs.items():
            results.append(measure(args, case))
            progress(f"round {number}, {case}: p99 {results[-1].p99_ms:.2f} ms")
    print("| The topic | p50, ms | p99, ms | Neighbour, MB/s | Cores busy, % |\n|---|---|---|---|---|")
    for case, results in runs.items():
        busy = (statistics.median(run.busy[core] for run in results) for core in (0, 1))
        cells = [
            case,
            spread([run.p50_ms for run in results], 2),
            spread([run.p99_ms for run in results], 2),
            spread([run.neighbour_megabytes_per_second for run in results], 0),
            " and ".join(f"{100 * share:.0f}" for share in busy),
        ]
        print(f"| {' | '.join(cells)} |")
    ratios = [
        pooled.p99_ms / shared.p99_ms for pooled, shared in zip(runs[POOLED], runs[SHARED], strict=True)
    ]
    print(f"\np99 in a pool over p99 without one: {spread(ratios, 2)}")


if __name__ == "__main__":
    try:
        main()
    except (Failed, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"pools.py: {error}")
