"""Measures three nodes beside three nodes of Apache Kafka, and prints a Markdown table.

    benches/peers/run cluster --binary target/release/ringmain
    benches/peers/run cluster --systems ringmain --only single,kill-1000
    benches/peers/run cluster --systems ringmain,epoll --only single,16k,1m   # the two I/O backends
    benches/peers/run cluster --repeats 0 --json runs.jsonl   # the table of an earlier run

Both clusters have replication factor 3, min.insync.replicas=2 and default timeouts, and share all
cores and one disk with the client. Ringmain fsyncs on all replicas and Kafka on none. CPU and
memory are sums over three processes, and a GB counts once. A failover is the longest time from a
scheduled send to its acknowledgement, for an idempotent librdkafka producer that refreshes metadata
every 250 ms.

Needs java, mvn, pip and 30 GB of disk.
"""

import argparse
import contextlib
import itertools
import json
import os
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import cluster_table
import failover
from clients import Python
from clusters import EpollCluster, KafkaCluster, Replicated, RingmainCluster, librdkafka
from loads import GENERATOR_KEYS
from measuring import TARGET, Failed, Machine, Server, build, environment, progress, run_json
from systems import Ringmain, Tools
from tables import CPU, MEMORY

SYSTEMS = {"ringmain": RingmainCluster, "kafka": KafkaCluster, "epoll": EpollCluster}
# Partitions, options of `ringmain bench produce`, and Kafka's longest warm-up in seconds.
LOADS = {
    "single": (100, "--batch-bytes 1 --connections 18", 120),
    "latency": (1, "--batch-bytes 1 --connections 1 --in-flight 1", 10),
    "16k": (100, "--batch-bytes 16KiB --connections 18", 20),
    "1m": (9, "--batch-bytes 1000000 --connections 9", 10),
}
# Bounds the disk use of one run, and what Kafka leaves to be written after it.
RUN_BYTES_MAX = "1GiB"
WARM_UP_BYTES_MAX = 3e9


class Comparison:
    def __init__(self, options: argparse.Namespace, tools: Tools, directory: Path):
        self.options, self.tools, self.directory = options, tools, directory
        self.started = time.time()
        self.has_failed = False

    def run(self) -> None:
        with contextlib.redirect_stdout(sys.stderr):
            sys.path.append(Python(str(self.tools.target.parent)).packages)
        versions = {"kafka": self.tools.kafka_version(), "librdkafka": librdkafka().libversion()[0]}
        self.write({"environment": environment(self.tools.ringmain) | versions})
        with contextlib.ExitStack() as stack:
            clusters = []
            for name in self.options.systems:
                self.say(f"starting {name}")
                clusters.append(SYSTEMS[name](self.tools, self.directory))
                stack.callback(clusters[-1].close)
            for load in filter(self.options.only.__contains__, LOADS):
                with self.attempt(load):
                    self.alternate(load, clusters)
            for cluster in reversed(clusters):
                with self.attempt(f"failovers of {cluster.name}"):
                    self.fail_over(cluster)
                cluster.close()
                os.sync()
        self.say("done")

    def alternate(self, load: str, clusters: list[Replicated]) -> None:
        partitions, _, warm_up = LOADS[load]
        with contextlib.ExitStack() as stack:
            targets = {it.name: (it.bootstrap, it.servers()) for it in clusters}
            for cluster in clusters:
                stack.enter_context(cluster.topic(load, partitions))
            if load == "latency" and "ringmain" in targets:
                single = Ringmain(self.tools, str(min(os.sched_getaffinity(0))), self.directory / "single")
                stack.callback(single.close)
                targets[cluster_table.SINGLE_NODE] = (single.address, [single])
            for name, target in reversed(targets.items()):
                left = warm_up * self.options.warm_up if name == "kafka" else 2 * self.options.seconds
                written = 0
                while left > 0 and written < WARM_UP_BYTES_MAX:
                    run = self.produce(load, *target, min(left, 10))
                    self.say(f"{load}, warming up {name}: {run[CPU]:.2f} CPU-s/GB")
                    left, written = left - 10, written + run["bytes"]
            for number in range(self.options.repeats):
                for name, target in targets.items():
                    run = self.produce(load, *target, self.options.seconds)
                    self.say(f"{load}, {name}: {run[CPU]:.2f} CPU-s/GB, {run['records_per_second']:,.0f}/s")
                    self.keep(load, name, number, run)

    def produce(self, load: str, address: str, servers: list[Server], seconds: float) -> dict[str, Any]:
        partitions, shape, _ = LOADS[load]
        line = f"bench produce --json --bootstrap {address} --topic {load} --partitions {partitions} {shape}"
        line += f" --seconds {seconds} --bytes {RUN_BYTES_MAX} --broker-pid {servers[0].pid}"
        before, spent = Machine.read(), sum(it.cpu_seconds() for it in servers)
        report = run_json([str(self.tools.ringmain), *line.split()], line)["result"]
        cpu, after = sum(it.cpu_seconds() for it in servers) - spent, Machine.read()
        run = {key: report[key] for key in (*GENERATOR_KEYS, "bytes", "retries")}
        run |= {CPU: cpu / report["bytes"] * 1e9, MEMORY: sum(it.resident_bytes() for it in servers)}
        # Kafka's dirty pages are not to be written during the next run.
        os.sync()
        return run | after.noise_since(before, after.children - before.children + cpu)

    def fail_over(self, cluster: Replicated) -> None:
        chosen = [(name, it) for name, it in failover.FAULTS.items() if name in self.options.only]
        repeats = self.options.kafka_failovers if cluster.name == "kafka" else self.options.repeats
        for partitions, faults in itertools.groupby(chosen, lambda it: it[1].partitions):
            topic = f"failover{partitions}"
            cluster.create(topic, partitions)
            for (name, fault), number in itertools.product(faults, range(repeats)):
                cluster.start()
                with self.attempt(f"{name}, {cluster.name}"):
                    run = failover.measure(cluster, topic, fault)
                    self.say(f"{name}, {cluster.name}: {run[cluster_table.SLOWEST]:.2f} s")
                    self.keep(name, cluster.name, number, run)

    @contextlib.contextmanager
    def attempt(self, what: str) -> Iterator[None]:
        """A failure is reported with the table, and the other measurements go on."""
        try:
            yield
        except (Failed, AssertionError, librdkafka().KafkaException) as failure:
            self.has_failed = True
            self.say(f"{what}: {failure}")
            self.write({"part": cluster_table.PART, "cell": what, "failed": str(failure)})

    def keep(self, load: str, system: str, number: int, run: dict[str, Any]) -> None:
        where = {"part": cluster_table.PART, "cell": load, "system": system}
        self.write(where | {"round": f"{self.started:.0f} #{number}"} | run)

    def write(self, line: dict[str, Any]) -> None:
        with open(self.options.json, "a", encoding="utf-8") as file:
            file.write(json.dumps(line) + "\n")

    def say(self, text: str) -> None:
        progress(f"{time.time() - self.started:4.0f} s  {text}")


def parse_options(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="run cluster", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    choices = {"only": [*LOADS, *failover.FAULTS], "systems": list(SYSTEMS)}
    for name, known in choices.items():
        default = ",".join(it for it in known if it != "epoll")
        parser.add_argument(f"--{name}", default=default, help="[%(default)s]")
    parser.add_argument("--binary", type=Path, help="measure this ringmain instead of building one")
    parser.add_argument("--repeats", type=int, default=3, help="runs of each measurement [3]")
    parser.add_argument("--kafka-failovers", type=int, default=1, help="runs of each fault on Kafka [1]")
    parser.add_argument("--seconds", type=float, default=3, help="length of a produce run [3]")
    parser.add_argument("--warm-up", type=float, default=1, help="factor on Kafka's warm-up times [1]")
    parser.add_argument("--json", type=Path, help="raw file to append to [target/peers/cluster-TIME.jsonl]")
    options = parser.parse_args(arguments)
    for name, known in choices.items():
        chosen = getattr(options, name).split(",")
        if unknown := set(chosen) - set(known):
            parser.error(f"--{name}: `{unknown.pop()}` is none of {', '.join(known)}")
        setattr(options, name, [it for it in known if it in chosen])
    if options.seconds <= 0:
        parser.error("--seconds: give a number above 0")
    if options.binary and not os.access(options.binary, os.X_OK):
        parser.error(f"--binary: {options.binary} is not an executable file")
    if options.repeats < 1 and not (options.json and options.json.is_file()):
        parser.error("--repeats 0 needs the --json file of an earlier run")
    return options


def main(arguments: list[str]) -> None:
    options = parse_options(arguments)
    if options.repeats < 1:
        print(cluster_table.markdown(options.json))
        return
    target = TARGET / "peers"
    target.mkdir(parents=True, exist_ok=True)
    options.json = options.json or target / time.strftime("cluster-%Y%m%dT%H%M%S.jsonl", time.gmtime())
    tools = Tools((options.binary or build()).resolve(), target)
    tools.install(with_client=False)
    progress(f"raw data: {options.json}")
    with tempfile.TemporaryDirectory(dir=target, ignore_cleanup_errors=True) as directory:
        comparison = Comparison(options, tools, Path(directory))
        try:
            comparison.run()
        except KeyboardInterrupt:
            progress("interrupted; the table has what was measured")
    print(cluster_table.markdown(options.json))
    if comparison.has_failed:
        raise Failed("some measurements failed")
