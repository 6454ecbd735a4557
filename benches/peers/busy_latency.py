"""The part busy-latency: produce latency at a share of Kafka's sustained rate, beside background work."""

import argparse
import dataclasses
import functools
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

import workloads
from cold_reader import ColdReader
from measuring import Failed
from producers import Producers
from results import Run
from systems import System
from tables import RATE
from testbed import Testbed

LOAD = workloads.TYPICAL
RATE_SHARE = 0.7
# Of the measured time. Each run begins without dirty pages, which favours Kafka until writeback starts.
LEAD_IN_SHARE = 1 / 3
# With a retention of one segment, every later roll is followed by a deletion.
FILLED_SEGMENTS = 1.5


class BusyLatency:
    def __init__(self, options: argparse.Namespace):
        self.options = options
        self.lead_in_seconds = LEAD_IN_SHARE * options.busy_seconds
        self.run_seconds = self.lead_in_seconds + options.busy_seconds
        segment_bytes = options.segment_mib << 20
        self.topic_settings = (f"segment.bytes={segment_bytes}", f"retention.bytes={segment_bytes}")
        self.filled_bytes = int(FILLED_SEGMENTS * LOAD.partitions * segment_bytes)
        self.kafka_runs: list[Run] = []
        self.cold_topics: dict[str, str] = {}

    def sustain(self, producers: Producers, system: System, topic: str) -> Run:
        """A run at full speed. Those of Kafka set the rate."""
        run = producers.sustain(system, topic, LOAD, self.options.sustained_seconds)
        if system.name == "kafka":
            self.kafka_runs.append(run)
        return run

    def fill(self, producers: Producers, testbed: Testbed, system: System, topic: str) -> None:
        """The consumer's topic comes first, so that the producer's evicts it from Ringmain's tail cache."""
        cold = self.cold_topics[system.name] = testbed.topic(system, LOAD.partitions)
        for name, size in ((cold, self.options.cold_mib << 20), (topic, self.filled_bytes)):
            producers.load.bench(system, "produce", name, *LOAD.arguments(), "--bytes", str(size))
        system.await_write_back()

    def measure(self, producers: Producers, system: System, topic: str) -> Run:
        kafka = self.kafka_sustained()
        load = dataclasses.replace(LOAD, rate=round(RATE_SHARE * kafka["records_per_second"]))
        seconds = self.options.busy_seconds
        produce = functools.partial(producers.pace, system, topic, load, seconds, self.lead_in_seconds)
        reader = ColdReader(producers.load, system, self.cold_topics[system.name], self.options.fetch_mib[0])
        system.drop_clean_pages(reader.topic)
        with ThreadPoolExecutor(1) as pool:
            after_lead_in = pool.submit(Activity.read, system, topic, self.lead_in_seconds)
            run = reader.beside(produce, self.run_seconds)
        activity = Activity.read(system, topic).since(after_lead_in.result())
        return run | activity | {"kafka_sustained": kafka}

    def kafka_sustained(self) -> dict[str, float]:
        if not self.kafka_runs:
            raise Failed("Kafka's sustained rate was not measured")
        keys = ("records_per_second", RATE, "bytes", "lead_in_bytes")
        return {key: statistics.median(run[key] for run in self.kafka_runs) for key in keys}


@dataclasses.dataclass(frozen=True)
class Activity:
    """Evidence of the background work that is the same for every broker: its files and its disk reads."""

    at: float
    segments: frozenset[str]
    disk_bytes_read: int

    @staticmethod
    def read(system: System, topic: str, delay_seconds: float = 0) -> "Activity":
        time.sleep(delay_seconds)
        segments = frozenset(map(str, system.segments(topic)))
        return Activity(time.monotonic(), segments, system.server.disk_bytes_read())

    def since(self, before: "Activity") -> Run:
        """A segment that was both created and deleted in between is not counted."""
        megabytes = (self.disk_bytes_read - before.disk_bytes_read) / 1e6
        return {
            "rolled_segments": len(self.segments - before.segments),
            "deleted_segments": len(before.segments - self.segments),
            "disk_read_megabytes_per_second": megabytes / (self.at - before.at),
        }
