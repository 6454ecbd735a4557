"""What the steady-state comparison measures, in which order, and how long that takes."""

import argparse
import dataclasses
import functools
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

import busy_latency
import workloads
from busy_latency import BusyLatency
from producers import LEAD_IN_SECONDS, RUN_BYTES_MAX, Producers, Run, sustained_seconds
from steady_tables import BUSY_LATENCY, LONG_RETENTION
from systems import System
from testbed import Testbed
from workloads import Workload

PARTS = ("produce", "latency", "perf-test", "e2e-latency", "disk", "sustained", LONG_RETENTION, BUSY_LATENCY)
# The order within a round. Ringmain runs between the two systems that it is compared with most.
BROKERS = ("kafka-flush", "kafka", "epoll", "ringmain", "baseline", "ringmain-relaxed")
ORDER = (*BROKERS, "floor-direct", "floor")
# 7 to 10 GB for 100 partitions: more than the dirty data that Linux allows on a small machine.
RETENTION = (f"segment.bytes={32 << 20}", f"retention.bytes={64 << 20}")
SUSTAINED_BYTES = 16 << 30
# Per partition. It only bounds the disk space: records that expire in the backlog are never written back.
LONG_RETENTION_BYTES = 256 << 20
# Of a sustained run's length, for fio in each round.
DISK_TEST_SHARE = 1 / 6
MANY_PARTITIONS = 1000

# Allowances for the estimate, in seconds.
KAFKA_START_SECONDS = 25.0
RUN_OVERHEAD_SECONDS = 0.15
CLEANUP_SECONDS = 4.0
KAFKA_SECONDS_PER_PARTITION = 0.035
JAVA_CLIENT_START_SECONDS = 3.0
FILL_SECONDS_PER_BYTE = 1 / 200e6
# The JVM's first warm-up, in units of --warm-up.
FIRST_WARM_UP = 16


@dataclass(frozen=True)
class Step:
    """One load on one core count: a warm-up, then rounds in which each system runs once."""

    part: str
    name: str
    cores: int
    systems: tuple[str, ...]
    rounds: int
    setup_seconds: float
    round_seconds: float
    bytes_max: int
    partitions: int
    measure: Callable[[Producers, System, str], Run]
    # Warms up without a slow client's start, or a long run's length.
    warm_up: Workload
    topic_settings: tuple[str, ...] = ()
    # Each round also measures the disk, whose speed depends on the moment and on the length of a run.
    disk_seconds: float = 0
    # Unmeasured runs against Kafka, for a client whose requests differ from those of `warm_up`.
    rehearsals: int = 0
    # Each run has a new topic, and the disk to itself.
    is_long: bool = False
    # Writes what the runs need to new topics, once for each system.
    fill: Callable[[Producers, Testbed, System, str], None] | None = None
    ringmain_settings: Mapping[str, int] = dataclasses.field(default_factory=dict)

    def seconds(self, rounds: int) -> float:
        return self.setup_seconds + rounds * self.round_seconds


class Plan:
    def __init__(self, options: argparse.Namespace):
        self.options = options
        loads = workloads.throughput(options.partitions)
        # Topics of many partitions come last: Kafka is slow to delete them, and idle ones cost it CPU time.
        wide = [it for it in loads if it.partitions >= MANY_PARTITIONS]
        narrow = [it for it in loads if it not in wide]
        steps = [step for cores in options.core_counts for step in self.candidates(cores, narrow)]
        for load in wide:
            first, *others = (self.generated("produce", load, cores) for cores in options.core_counts)
            creating = load.partitions * KAFKA_SECONDS_PER_PARTITION * ("kafka" in first.systems)
            steps += [dataclasses.replace(first, setup_seconds=first.setup_seconds + creating), *others]
        steps = [it for it in steps if options.load in it.name]
        self.steps = [it for it in steps if it.part in options.only and (it.systems or it.part == "disk")]

    def seconds(self, steps: list[Step], rounds_max: int, is_kafka_warm: bool) -> float:
        total = sum(step.seconds(min(step.rounds, rounds_max)) for step in steps)
        if not is_kafka_warm and any(name.startswith("kafka") for step in steps for name in step.systems):
            total += KAFKA_START_SECONDS + FIRST_WARM_UP * self.options.warm_up
        return total

    def candidates(self, cores: int, loads: list[Workload]) -> Iterator[Step]:
        """The most important first. All but the standard loads run only on the first core count."""
        is_first = cores == self.options.core_counts[0]
        yield from (self.generated("produce", it, cores) for it in loads)
        rates = self.options.latency_rates if is_first else self.options.latency_rates[:1]
        yield from (self.generated("latency", workloads.paced(rate), cores) for rate in rates)
        if is_first:
            yield from self.kafka_tools(cores)
            yield from self.librdkafka(cores)
            brokers = tuple(it for it in self.systems("ringmain", "kafka") if it in BROKERS)
            sustained = [self.sustained(it, cores, brokers) for it in workloads.SUSTAINED]
            # One sustained round without the brokers.
            disk = dataclasses.replace(sustained[0], part="disk", name="write limit", systems=(), rounds=1)
            yield dataclasses.replace(
                disk, setup_seconds=CLEANUP_SECONDS, round_seconds=disk.disk_seconds, is_long=False
            )
            yield from sustained
            yield from self.sizing(cores, brokers)

    def systems(self, *default: str) -> tuple[str, ...]:
        """Systems that --systems names take part in everything."""
        chosen = self.options.systems or [it for it in default if it != "epoll"]
        has_baseline = self.options.baseline and ("baseline" in default or "baseline" in chosen)
        return tuple(it for it in ORDER if (has_baseline if it == "baseline" else it in chosen))

    def rounds(self, cores: int) -> int:
        return int(self.options.repeats if cores == 1 else self.options.two_core_repeats)

    def step(
        self,
        part: str,
        name: str,
        cores: int,
        systems: tuple[str, ...],
        warm_up: Workload,
        measure: Callable[[Producers, System, str], Run],
        run_seconds: float,
        rounds: int,
    ) -> Step:
        seconds = self.options.seconds
        # An unflushed run at full speed is followed by a sync.
        sync = seconds / 2 if "kafka" in systems and not warm_up.rate else 0
        setup = self.options.warm_up + sync + len(systems) * (seconds / 2 + RUN_OVERHEAD_SECONDS)
        setup += 1 if warm_up.rate else 1 + CLEANUP_SECONDS
        each = len(systems) * (run_seconds + RUN_OVERHEAD_SECONDS) + sync
        runs = len(systems) * (rounds + 1) + self.options.warm_up / seconds
        run_bytes = min(RUN_BYTES_MAX, seconds * (warm_up.rate * 8192 if warm_up.rate else 400e6))
        space = int(runs * run_bytes)
        disk_seconds = seconds if "disk" in self.options.only and not warm_up.rate else 0
        shape = (warm_up.partitions, measure, warm_up, (), disk_seconds)
        return Step(part, name, cores, systems, rounds, setup, each + disk_seconds, space, *shape)

    def generated(self, part: str, workload: Workload, cores: int) -> Step:
        # Ringmain copies to segments only when a partition has 128 KiB, which takes longer with many.
        seconds = self.options.seconds * (2 if workload.partitions >= MANY_PARTITIONS else 1)
        systems = self.systems(*BROKERS, "floor-direct") if workload.rate else self.systems(*BROKERS)
        measure = functools.partial(Producers.generate, workload=workload, seconds=seconds)
        length = seconds + LEAD_IN_SECONDS
        return self.step(part, workload.name, cores, systems, workload, measure, length, self.rounds(cores))

    def kafka_tools(self, cores: int) -> Iterator[Step]:
        seconds = self.options.seconds
        # The floor has no idempotent producers.
        brokers = tuple(it for it in self.systems("ringmain", "kafka") if it in BROKERS)
        length = JAVA_CLIENT_START_SECONDS + 3 * seconds
        for part, tool, load, run, rehearsals in (
            ("e2e-latency", "kafka-e2e-latency", workloads.paced(1000), Producers.e2e_latency, 4),
            ("perf-test", "kafka-producer-perf-test", workloads.TYPICAL, Producers.perf_test, 2),
        ):
            # With fsync, Kafka would need minutes for the records that warm the client's JVM.
            systems = tuple(it for it in brokers if (part, it) != ("perf-test", "kafka-flush"))
            name = workloads.with_partitions(tool, load.partitions)
            measure = functools.partial(run, seconds=seconds)
            step = self.step(part, name, cores, systems, load, measure, length, self.rounds(2))
            setup = step.setup_seconds + rehearsals * length
            yield dataclasses.replace(step, setup_seconds=setup, rehearsals=rehearsals)

    def librdkafka(self, cores: int) -> Iterator[Step]:
        seconds, systems = self.options.seconds, self.systems(*ORDER)
        batching = ("batch.size=16384", "queue.buffering.max.messages=100000", "linger.ms=5", "acks=all")
        for label, load, settings in (
            ("librdkafka, 16 KiB batches", workloads.MEDIUM, batching),
            ("librdkafka to a consumer, 1,000 records/s", workloads.paced(1000), ("linger.ms=0",)),
        ):

            def measure(
                it: Producers,
                system: System,
                topic: str,
                load: Workload = load,
                words: tuple[str, ...] = settings,
            ) -> Run:
                return it.librdkafka(system, topic, load.partitions, load.rate or 0, seconds, *words)

            name = workloads.with_partitions(label, load.partitions)
            yield self.step("clients", name, cores, systems, load, measure, seconds + 2, self.rounds(cores))

    def sustained(self, load: Workload, cores: int, systems: tuple[str, ...]) -> Step:
        seconds, rounds = self.options.sustained_seconds, self.options.sustained_repeats
        setup = CLEANUP_SECONDS + self.options.warm_up + len(systems) * self.options.seconds
        each = sum(sustained_seconds(it, seconds) + 2 * CLEANUP_SECONDS for it in systems)
        each += DISK_TEST_SHARE * seconds
        measure = functools.partial(Producers.sustain, workload=load, seconds=seconds)
        shape = (SUSTAINED_BYTES, load.partitions, measure, load, RETENTION, DISK_TEST_SHARE * seconds)
        return Step("sustained", load.name, cores, systems, rounds, setup, each, *shape, is_long=True)

    def sizing(self, cores: int, systems: tuple[str, ...]) -> Iterator[Step]:
        """busy-latency takes Kafka's rate from long-retention, or else from one such run of its own."""
        busy = BusyLatency(self.options)
        yield self.long_retention(cores, systems, busy)
        if systems and (LONG_RETENTION not in self.options.only or "kafka" not in systems):
            kafka = self.long_retention(cores, ("kafka",), busy)
            yield dataclasses.replace(kafka, part=BUSY_LATENCY, rounds=1)
        yield self.busy_latency(cores, systems, busy)

    def long_retention(self, cores: int, systems: tuple[str, ...], busy: BusyLatency) -> Step:
        segment_bytes, backlog_bytes = self.options.segment_mib << 20, self.options.backlog_mib << 20
        return dataclasses.replace(
            self.sustained(busy_latency.LOAD, cores, systems),
            part=LONG_RETENTION,
            measure=busy.sustain,
            bytes_max=busy_latency.LOAD.partitions * (LONG_RETENTION_BYTES + segment_bytes) + backlog_bytes,
            topic_settings=(f"segment.bytes={segment_bytes}", f"retention.bytes={LONG_RETENTION_BYTES}"),
            ringmain_settings={"ringmain.backlog.bytes": backlog_bytes},
        )

    def busy_latency(self, cores: int, systems: tuple[str, ...], busy: BusyLatency) -> Step:
        load = busy_latency.LOAD
        filled = len(systems) * (busy.filled_bytes + (self.options.cold_mib << 20))
        rehearsal = busy.run_seconds * ("kafka" in systems)
        return Step(
            BUSY_LATENCY,
            f"{load.name}, {busy_latency.RATE_SHARE * 100:.0f} % of Kafka's rate",
            cores,
            systems,
            self.rounds(cores),
            setup_seconds=self.options.warm_up + filled * FILL_SECONDS_PER_BYTE + rehearsal,
            round_seconds=len(systems) * (busy.run_seconds + CLEANUP_SECONDS),
            bytes_max=2 * filled,
            partitions=load.partitions,
            measure=busy.measure,
            warm_up=load,
            topic_settings=busy.topic_settings,
            rehearsals=1,
            fill=busy.fill,
        )
