"""Measures Ringmain with very many partitions, and prints a Markdown table.

    benches/peers/run estate --binary target/release/ringmain
    benches/peers/run estate --only failover --replicated-partitions 3000 --repeats 5

The part `node` has one node on one core. The part `failover` has three nodes with a replica of every
partition and default timeouts; each round kills a broker, then the controller. All share the
machine with an idempotent librdkafka producer, which writes to one topic. The other topics stay empty.
A failover is the longest time from a scheduled send to its acknowledgement.

Needs pip, and 12 KiB of disk and three inodes per replica.
"""

import argparse
import os
import signal
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import failover
from clients import Python
from clusters import RingmainCluster, librdkafka
from measuring import TARGET, Broker, Server, build, progress, spread
from systems import Tools
from waiting import wait_for

PARTITIONS_PER_TOPIC = 100
TOPICS_PER_REQUEST = 20
# The controller elects in the order of the topics' names, so this one fails over last.
WRITTEN_TOPIC = "written"
IDLE_SECONDS = 3
FURTHER_TOPICS = 50


def row(what: str, value: str) -> None:
    print(f"| {what} | {value} |", flush=True)


def create(admin: Any, prefix: str, partitions: int) -> None:
    topics = [
        librdkafka(".admin").NewTopic(f"{prefix}-{first}", min(PARTITIONS_PER_TOPIC, partitions - first))
        for first in range(0, partitions, PARTITIONS_PER_TOPIC)
    ]
    for first in range(0, len(topics), TOPICS_PER_REQUEST):
        some = topics[first : first + TOPICS_PER_REQUEST]
        for created in admin.create_topics(some, operation_timeout=120, request_timeout=120).values():
            created.result()


def replica_folders(directory: Path, prefix: str) -> int:
    found = 0
    for _, folders, _ in os.walk(directory):
        others = [it for it in folders if not it.startswith(f"{prefix}-")]
        found += len(folders) - len(others)
        folders[:] = others
    return found


def fill(name: str, admin: Any, servers: list[Server], partitions: int, directory: Path) -> None:
    """Creates empty partitions, and reports what they cost each server."""

    def cpu_seconds() -> float:
        return sum(it.cpu_seconds() for it in servers) / len(servers)

    def resident_bytes() -> float:
        return sum(it.resident_bytes() for it in servers) / len(servers)

    progress(f"{name}: creating {partitions:,} partitions")
    empty_bytes, started = resident_bytes(), time.monotonic()
    create(admin, "idle", partitions)
    # The response waits for only one of the nodes.
    wait_for(lambda: replica_folders(directory, "idle") >= partitions * len(servers), "all replicas")
    row(f"{name}: creating {partitions:,} partitions", f"{time.monotonic() - started:.1f} s")
    # Periodic work sees each new replica once.
    time.sleep(2)
    before = cpu_seconds()
    time.sleep(IDLE_SECONDS)
    row(f"{name}: idle CPU per node", f"{100 * (cpu_seconds() - before) / IDLE_SECONDS:.1f} % of a core")
    row(f"{name}: memory per empty replica", f"{(resident_bytes() - empty_bytes) / partitions / 1000:.1f} kB")
    before = cpu_seconds()
    for number in range(FURTHER_TOPICS):
        create(admin, f"further-{number}", 1)
    each_ms = 1000 * (cpu_seconds() - before) / FURTHER_TOPICS
    row(f"{name}: CPU per node for one more topic", f"{each_ms:.1f} ms")


def measure_node(options: argparse.Namespace, tools: Tools, directory: Path) -> None:
    broker = Broker(tools.ringmain, directory / "node", options.broker_core)
    try:
        admin = librdkafka(".admin").AdminClient({"bootstrap.servers": broker.address, "log_level": 0})
        fill("One node", admin, [broker], options.partitions, directory)
    finally:
        broker.stop(signal.SIGKILL)


def measure_failover(options: argparse.Namespace, tools: Tools, directory: Path) -> None:
    cluster = RingmainCluster(tools, directory)
    try:
        cluster.create(WRITTEN_TOPIC, options.written)
        fill("Three nodes", cluster.admin(), cluster.servers(), options.replicated_partitions, directory)
        seconds: dict[str, list[float]] = {"a broker": [], "the controller": []}
        for number in range(1, options.repeats + 1):
            for victim, results in seconds.items():
                cluster.start()
                fault = failover.Fault(signal.SIGKILL, options.written, victim == "the controller")
                results.append(failover.measure(cluster, WRITTEN_TOPIC, fault)["slowest_seconds"])
                progress(f"round {number}, {victim}: {results[-1]:.2f} s")
        for victim, results in seconds.items():
            row(
                f"Failover of {victim}, {options.written:,} more partitions written",
                f"{spread(results, 2)} s",
            )
    finally:
        cluster.close()


PARTS = {"node": measure_node, "failover": measure_failover}


def count(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser(
        prog="run estate", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--binary", type=Path, help="measure this ringmain instead of building one")
    add("--only", choices=list(PARTS), help="one part [both]")
    add("--partitions", type=count, default=100_000, help="of the single node [%(default)s]")
    add("--broker-core", default="0", help="of the single node [%(default)s]")
    add("--replicated-partitions", type=count, default=30_000, help="of the three nodes [%(default)s]")
    add("--written", type=count, default=300, help="further partitions that get records [%(default)s]")
    add("--repeats", type=count, default=1, help="rounds of failovers [%(default)s]")
    options = parser.parse_args(arguments)
    target = TARGET / "peers"
    target.mkdir(parents=True, exist_ok=True)
    tools = Tools((options.binary or build()).resolve(), target)
    sys.path.append(Python(str(TARGET)).packages)
    print("| What | Measured |\n|---|---|")
    with tempfile.TemporaryDirectory(dir=target, ignore_cleanup_errors=True) as directory:
        for name, measure in PARTS.items():
            if options.only in (None, name):
                measure(options, tools, Path(tempfile.mkdtemp(dir=directory)))
