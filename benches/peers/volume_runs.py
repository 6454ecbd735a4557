"""The part volume: each row on each system, with the logs on a limited volume."""

import contextlib
import dataclasses
import os
import time
from collections.abc import Iterator

import application
import device
import volume
from cold_reader import ColdReader
from java_clients import TOPIC, JavaClients, Shape
from lineup import SYSTEMS, Lineup, Variant
from measuring import Failed
from plan import MANY_PARTITIONS
from producers import Producers, without_compiler
from results import Run
from systems import System
from tables import CPU, RATE
from testbed import DELETE_SECONDS_MAX
from volume import Volume
from volume_rows import JAVA, LOADS, OPERATIONS_PER_SECOND, PART, Row, chosen
from volume_tables import PEAK_BYTES, PEAK_OPERATIONS, PEAK_UNMERGED, READ, WRITTEN

RELAXED = {"log.flush.interval.messages": 2**63 - 1}
# Of the measured time. Ringmain learns the volume's limits in it, and Kafka reaches its limit of dirty pages.
LEAD_IN_SHARE = 2 / 3
# In a log, with the key and the framing.
JAVA_RECORD_BYTES = 1050
RECORD_FRAMING_BYTES = 10
# What a client asks of each partition by default.
FETCH_MIB = 1
WARM_UP_RUN_SECONDS = 4


def compare(lineup: Lineup) -> None:
    volume.check_host()
    rows = chosen(lineup.options.load)
    names = [it for it in lineup.plan.systems(*SYSTEMS) if it in (*SYSTEMS, "epoll")]
    with contextlib.ExitStack() as stack:
        clients = stack.enter_context(contextlib.closing(JavaClients(lineup.options, lineup.tools, None)))
        runs = VolumeRuns(lineup, clients)
        kafka = None
        if rows and "kafka" in names:
            with lineup.attempt(PART, "preparing kafka"):
                kafka = stack.enter_context(runs.warm_kafka(any(it.load == JAVA for it in rows)))
        turns = dict.fromkeys((row.for_kafka if it == "kafka" else row, it) for row in rows for it in names)
        for row, name in lineup.turns(list(turns)):
            with lineup.attempt(PART, f"{row.name}; {name}"):
                if name != "kafka":
                    runs.ringmain_turn(row, name)
                elif kafka:
                    runs.kafka_turn(row, *kafka)


class VolumeRuns:
    def __init__(self, lineup: Lineup, clients: JavaClients):
        self.lineup, self.clients = lineup, clients
        self.producers = Producers(lineup.options.load_core)
        self.seconds: float = lineup.options.volume_seconds

    def ringmain_turn(self, row: Row, name: str) -> None:
        """A new broker on a new volume, because it remembers the limits that it has met."""
        variant, settings = Variant(name, row.shards), RELAXED if row.is_relaxed else None
        with (
            volume.mounted(self.lineup.directory) as disk,
            self.lineup.running(variant, ringmain_settings=settings, volume=disk.directory) as system,
            prepared(row, system, disk),
        ):
            self.measure(row, dataclasses.replace(system, name=name), disk)

    def kafka_turn(self, row: Row, system: System, disk: Volume) -> None:
        if system.server.process.poll() is not None:
            raise Failed("Kafka has ended by itself")
        with system.awake():
            try:
                with prepared(row, system, disk):
                    self.measure(row, system, disk)
            except Exception:
                delete_topic(system)
                raise
            delete_topic(system)

    @contextlib.contextmanager
    def warm_kafka(self, has_java: bool) -> Iterator[tuple[System, Volume]]:
        """One process for all rows."""
        java = Row(JAVA, percent=40)
        with (
            volume.mounted(self.lineup.directory) as disk,
            self.lineup.running(Variant("kafka"), volume=disk.directory) as system,
        ):

            def each_load() -> Run:
                """The JVM discards compiled code that meets a branch it has never seen taken."""
                self.producers.warm(system, TOPIC, LOADS["medium"], 1)
                self.reader(system).read("--seconds", "1")
                if has_java:
                    self.clients.run(system, java_shape(java), WARM_UP_RUN_SECONDS)
                self.producers.warm(system, TOPIC, LOADS["single"], WARM_UP_RUN_SECONDS)
                return self.producers.warm(system, TOPIC, LOADS["small"], WARM_UP_RUN_SECONDS)

            with system.awake():
                # The application's topic on the faster volume, whose limit bounds the space.
                with prepared(Row(JAVA), system, disk):
                    self.lineup.warm_jvm(system, lambda: without_compiler(system, each_load), CPU)
                delete_topic(system)
            yield system, disk

    def measure(self, row: Row, system: System, disk: Volume) -> None:
        # Creating many files, filling several tail caches and packing cores all take longer.
        is_large = partitions(row) >= MANY_PARTITIONS or row.shards > 1
        lead_in = LEAD_IN_SHARE * self.seconds * (2 if is_large else 1)
        if row.is_read_back:
            run = self.read_back(row, system, disk, lead_in)
        else:
            with device.sampled(disk.directory, self.lineup.options.load_core) as samples:
                run = self.write(row, system, lead_in)
            began = run.pop("began_at")
            run |= disk_use([it for it in samples if began <= it.at <= began + self.seconds], run[RATE])
        shown = f"{run[RATE] / row.volume_megabytes:.2f} of the volume, p99 {run['latency_ms']['p99']:.1f} ms"
        self.lineup.record(PART, row.name, system, run, shown)

    def write(self, row: Row, system: System, lead_in: float) -> Run:
        if row.load == JAVA:
            run = self.clients.run(system, java_shape(row), self.seconds, lead_in=lead_in)
            return run | {RATE: run["records"] * JAVA_RECORD_BYTES / run["seconds"] / 1e6}
        load = LOADS[row.load]
        if row.percent:
            rate = row.records_per_second(int(load.record_size) + RECORD_FRAMING_BYTES)
            load = dataclasses.replace(load, rate=rate)
        began = time.monotonic() + lead_in
        run = without_compiler(
            system, lambda: self.producers.pace(system, TOPIC, load, self.seconds, lead_in)
        )
        return run | {"began_at": began}

    def read_back(self, row: Row, system: System, disk: Volume, burst_seconds: float) -> Run:
        burst = self.producers.bench(system, TOPIC, LOADS[row.load], burst_seconds)
        system.drop_page_cache()
        with device.sampled(disk.directory, self.lineup.options.load_core) as samples:
            run = self.reader(system).read("--loops", "1", "--seconds", f"{2 * self.seconds:g}")
        read = samples[-1].bytes_read - samples[0].bytes_read
        return run | {READ: read / run["bytes"], "burst_bytes": burst["bytes"]}

    def reader(self, system: System) -> ColdReader:
        return ColdReader(self.producers.load, system, TOPIC, FETCH_MIB)


def partitions(row: Row) -> int:
    return application.PARTITIONS if row.load == JAVA else LOADS[row.load].partitions


def java_shape(row: Row) -> Shape:
    rate = row.records_per_second(JAVA_RECORD_BYTES)
    return Shape(partitions(row), application.CLIENTS, rate, is_spread=True)


@contextlib.contextmanager
def prepared(row: Row, system: System, disk: Volume) -> Iterator[None]:
    """Limits the volume, and creates the topic."""
    with disk.limited(row.volume_megabytes * 10**6, OPERATIONS_PER_SECOND):
        system.create_topic(TOPIC, partitions(row))
        system.write_to_each_partition(TOPIC, partitions(row))
        os.sync()
        yield


def delete_topic(system: System) -> None:
    """Waits for the files, whose deletion would take operations from the next run."""
    system.ringmain("topic", "delete", TOPIC, "--yes", "--if-exists", "--timeout", "120")
    deadline = time.monotonic() + DELETE_SECONDS_MAX
    while any(it.startswith(TOPIC) for it in os.listdir(system.server.directory)):
        if time.monotonic() > deadline:
            raise Failed(f"the deleted topic is still on the volume after {DELETE_SECONDS_MAX} s")
        time.sleep(0.2)
    os.sync()


def disk_use(samples: list[device.Counters], megabytes_per_second: float) -> Run:
    """The peaks are those between two samples, over the mean."""
    if len(samples) < 2:
        raise Failed("the run was too short; raise --volume-seconds")
    first, last = samples[0], samples[-1]
    written = (last.bytes_written - first.bytes_written) / (last.at - first.at)
    means = last.rates_since(first)
    peaks = map(max, zip(*map(device.Counters.rates_since, samples[1:], samples), strict=True))
    run = {WRITTEN: written / (megabytes_per_second * 1e6), "disk_operations_per_second": means[1]}
    keys = (PEAK_BYTES, PEAK_OPERATIONS, PEAK_UNMERGED)
    return run | {key: peak / mean for key, peak, mean in zip(keys, peaks, means, strict=True) if mean}
