#!/usr/bin/env python3
"""Measures share groups on one node, beside a warm Apache Kafka. Needs Go, and Java and Maven for Kafka.

drain      acknowledged records a second and the broker's CPU, while new members drain 8 partitions
idle       the broker's CPU for members that poll an empty topic, also with --baseline
consumers  an ordinary consumer's rate and the broker's CPU, with --binary and with --baseline

The broker runs on one core and the load on another. The members are franz-go's, with Java's defaults of 500
records a fetch and 500 ms of waiting. Kafka does not fsync. A load that is busy all the time limits the rate.
"""

import argparse
import collections
import contextlib
import itertools
import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "tests" / "interop"))
sys.dont_write_bytecode = True

from measuring import REPOSITORY, TARGET, Broker, Driven, Failed, Machine, progress, run_json, spread  # noqa: E402
from peers import jvm  # noqa: E402
from peers.systems import KAFKA_JVM, Kafka, System, Tools  # noqa: E402

PARTS = ["drain", "idle", "consumers"]
PARTITIONS = 8
LOAD = TARGET / "peers" / "shareload"
GROUP_SIZE_MAX = 200
# Members of a drained group get their partitions sooner. Idle ones keep the default.
SETTINGS = {"group.share.min.heartbeat.interval.ms": 1000}

Figures = dict[str, float]


class Bench:
    def __init__(self, args: argparse.Namespace):
        self.args, self.groups = args, itertools.count()
        cores = sorted(os.sched_getaffinity(0))
        if len(cores) < 2:
            raise Failed("it needs two cores")
        self.broker_core, self.load_core = map(str, cores[:2])
        # By case, figure and system.
        self.results: dict[tuple[str, str], dict[str, list[float]]] = {}

    @contextlib.contextmanager
    def start(self, name: str) -> Iterator[System]:
        """With an empty and a full topic. It runs only while it is `awake`."""
        args, tools = self.args, Tools(self.args.binary, TARGET / "peers")
        with contextlib.ExitStack() as stack:
            server: Kafka | Broker
            if name == "kafka":
                tools.install_kafka()
                server = Kafka(tools, self.broker_core, KAFKA_JVM, SETTINGS)
                stack.callback(server.close)
            else:
                home = stack.enter_context(tempfile.TemporaryDirectory(dir=TARGET, prefix="queues-"))
                binary, settings = (args.baseline, {}) if name == "baseline" else (args.binary, SETTINGS)
                server = Broker(binary, Path(home) / "data", self.broker_core, settings)
                stack.callback(server.stop, signal.SIGKILL)
            system = System(name, server, tools)
            with system.awake():
                for topic in ("empty", "full"):
                    system.create_topic(topic, PARTITIONS)
                if args.only != ["idle"]:
                    sizes = f"--records {args.records} --record-size {args.record_size} --batch-bytes 16KiB"
                    system.ringmain(
                        "bench", "produce", "--topic", "full", "--in-flight", "32", *sizes.split()
                    )
                    os.sync()
            yield system

    def members(self, system: System, words: str) -> Figures:
        """One run of the load. Joining and leaving are not measured."""
        server = system.server
        words += f" -bootstrap {server.address} -group run-{next(self.groups)}"
        load = Driven(["taskset", "-c", self.load_core, str(LOAD), *words.split()])

        def clocks() -> list[float]:
            return [server.cpu_seconds(), load.cpu_seconds(), jvm.compiler_seconds(server.pid)]

        try:
            load.answer()
            machine, before = Machine.read(), clocks()
            result: Figures = json.loads(load.answer("start\n"))
            broker, own, compiler = (now - then for now, then in zip(clocks(), before, strict=True))
            noise = Machine.read().noise_since(machine, broker + own)
            load.process.communicate(timeout=120)
        finally:
            load.stop(signal.SIGKILL)
        return result | noise | {"broker": broker, "load": own, "compiler": compiler}

    def drain(self, system: System, members: int) -> Figures:
        limits = f"-records {self.args.records} -seconds {self.args.seconds}"
        run = self.members(system, f"-topic full -members {members} -heartbeat 1s {limits}")
        if not run["records"]:
            raise Failed(f"{system.name} delivered no records; see {system.server.log}")
        return {
            "records/s": run["records"] / run["seconds"],
            "broker CPU, ns a record": 1e9 * run["broker"] / run["records"],
            "of that compiling, %": 100 * run["compiler"] / run["broker"],
            "load busy, %": 100 * run["load"] / run["seconds"],
            "members with records": run["members_served"],
            "other processes, %": 100 * run["foreign_cpu_share"],
        }

    def warm_up(self, system: System) -> None:
        def run() -> tuple[float, float]:
            figures = self.drain(system, max(self.args.members))
            return figures["broker CPU, ns a record"], figures["of that compiling, %"] / 100

        with system.awake(), jvm.compiler_first(system.server.pid, os.sched_getaffinity(0)):
            self.drain(system, min(self.args.members))
            costs, is_settled = jvm.warm_up(run, self.args.warm_up)
        remark = "" if is_settled else "; NOT SETTLED, raise --warm-up"
        progress(f"Kafka's warm-up, ns a record: {', '.join(f'{it:.0f}' for it in costs)}{remark}")

    def idle(self, system: System) -> Figures:
        groups = -(-self.args.idle_members // GROUP_SIZE_MAX)
        sizes = f"-groups {groups} -members {self.args.idle_members // groups}"
        run = self.members(system, f"-topic empty {sizes} -wait {self.args.idle_wait_ms}ms -seconds 10")
        return {"broker CPU, % of a core": 100 * run["broker"] / run["seconds"]}

    def consumer(self, system: System) -> Figures:
        words = f"bench consume --json --topic full --seconds {self.args.seconds}"
        command = ["taskset", "-c", self.load_core, str(self.args.binary), *words.split()]
        before = system.server.cpu_seconds()
        run = run_json([*command, "--bootstrap", system.server.address], "the consumer")["result"]
        return {
            "MB/s": run["bytes"] / run["seconds"] / 1e6,
            "broker CPU, ms a GB": 1e12 * (system.server.cpu_seconds() - before) / run["bytes"],
        }

    def record(self, case: str, system: System, figures: Figures) -> None:
        progress(f"{case}, {system.name}: {'; '.join(f'{name} {it:.1f}' for name, it in figures.items())}")
        for name, value in figures.items():
            self.results.setdefault((case, name), collections.defaultdict(list))[system.name].append(value)

    def round(self, systems: list[System], parts: set[str]) -> None:
        args = self.args
        for system in systems:
            with system.awake():
                if "drain" in parts and system.name != "baseline":
                    for members in args.members:
                        self.record(f"{members} draining", system, self.drain(system, members))
                if "idle" in parts:
                    self.record(f"{args.idle_members} idle", system, self.idle(system))
                if "consumers" in parts and system.name != "kafka":
                    self.record("an ordinary consumer", system, self.consumer(system))

    def print_table(self) -> None:
        print("| Case | Figure | Ringmain | Kafka | Ratio | Baseline | Ratio |\n" + "|---" * 7 + "|")
        for (case, name), values in self.results.items():
            ours = values["ringmain"]
            cells = [case, name, spread(ours, 1)]
            for other in (values["kafka"], values["baseline"]):
                divisor = statistics.median(other or [0])
                ratio = f"{statistics.median(ours) / divisor:.2f}" if divisor else ""
                cells += [spread(other, 1) if other else "", ratio]
            print(f"| {' | '.join(cells)} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("--binary", type=Path, default=TARGET / "release" / "ringmain")
    add("--baseline", type=Path, help="an earlier build, for the parts `idle` and `consumers`")
    add("--only", nargs="+", choices=PARTS, default=PARTS)
    add("--no-kafka", action="store_true")
    add("--rounds", type=int, default=3)
    add("--seconds", type=float, default=6, help="of a run, unless it drains the topic sooner")
    add("--warm-up", type=float, default=60, metavar="SECONDS", help="cap of Kafka's warm-up")
    add("--members", type=int, nargs="+", default=[1, 50])
    add("--records", type=int, default=8_000_000, help="in the topic")
    add("--record-size", type=int, default=100, metavar="BYTES")
    add("--idle-members", type=int, default=1000)
    add("--idle-wait-ms", type=int, default=500, help="their fetch.max.wait.ms")
    args = parser.parse_args()
    bench, names = Bench(args), ["ringmain"]
    if args.only != ["consumers"]:
        build = ["env", "CGO_ENABLED=0", "go", "build", "-buildvcs=false", "-o", str(LOAD), "./shareload"]
        subprocess.run(build, cwd=REPOSITORY / "tests" / "interop" / "go", check=True)
        names += [] if args.no_kafka else ["kafka"]
    if args.baseline and {"consumers", "idle"} & set(args.only):
        names.append("baseline")
    with contextlib.ExitStack() as stack:
        systems = [stack.enter_context(bench.start(name)) for name in names]
        # First, because a drain fills the page cache, and the baseline is not drained.
        for _ in range(args.rounds):
            bench.round(systems, set(args.only) & {"consumers"})
        if "kafka" in names and "drain" in args.only:
            bench.warm_up(systems[1])
        for _ in range(args.rounds):
            bench.round(systems, set(args.only) - {"consumers"})
    bench.print_table()


if __name__ == "__main__":
    try:
        main()
    except (Failed, OSError, subprocess.SubprocessError) as error:
        sys.exit(f"queues.py: {error}")
