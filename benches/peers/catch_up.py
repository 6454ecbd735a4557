"""The part catch-up: one consumer that reads from the disk, alone and beside a producer."""

import contextlib
import functools
import os
import time
from collections.abc import Callable, Iterator

import device
import workloads
from cold_reader import ColdReader
from lineup import SYSTEMS, Lineup, Variant
from producers import LEAD_IN_SECONDS, Producers, without_compiler
from read_tables import BESIDE, CATCH_UP, FIO, catch_up_cell
from results import Run
from systems import System
from tables import CPU, RATE

SOURCES = ("segments", "backlog")
COLD_TOPIC, PACED_TOPIC = "cold", "paced"
FILL = workloads.TYPICAL
PACED = workloads.paced(1000)
TAIL_CACHE_BYTES = 1 << 20
# Ringmain throttles reads for a while after small writes. The backlog's write-back begins after 3 s.
SETTLE_SECONDS = 1.2
WARM_UP_RUN_SECONDS = 3
# A virtual disk can stall for 400 ms some seconds after splices at full speed.
RECOVERY_SECONDS = 4


def compare(lineup: Lineup) -> None:
    part, options = CatchUp(lineup), lineup.options
    turns: list[tuple[str, Callable[[], None]]] = [(FIO, part.disk_turn)]
    with contextlib.ExitStack() as stack:
        stack.callback(part.fio_file.unlink, missing_ok=True)
        for variant in lineup.variants(SYSTEMS, [1]):
            if "segments" in options.sources or variant.system == "kafka":
                with lineup.attempt(CATCH_UP, f"preparing {variant.name}"):
                    system = stack.enter_context(part.filled(variant, "segments"))
                    turns.append((variant.name, functools.partial(part.segments_turn, system)))
            if "backlog" in options.sources and variant.system != "kafka":
                turns.append((f"backlog; {variant.name}", functools.partial(part.backlog_turn, variant)))
        for name, turn in lineup.turns(turns):
            with lineup.attempt(CATCH_UP, name):
                turn()


class CatchUp:
    def __init__(self, lineup: Lineup):
        self.lineup, self.options = lineup, lineup.options
        self.producers = Producers(self.options.load_core)
        self.fio_file = lineup.directory / "fio"

    @contextlib.contextmanager
    def filled(self, variant: Variant, source: str) -> Iterator[System]:
        settings = {"ringmain.tail.cache.bytes": TAIL_CACHE_BYTES}
        settings |= {"ringmain.backlog.bytes": 0} if source == "segments" else {}
        with self.lineup.running(variant, ringmain_settings=settings) as system:
            with system.awake():
                for topic, load in ((PACED_TOPIC, PACED), (COLD_TOPIC, FILL)):
                    system.create_topic(topic, load.partitions)
                    system.write_to_each_partition(topic, load.partitions)
                size = f"{self.options.cold_mib}MiB"
                self.producers.load.bench(system, "produce", COLD_TOPIC, *FILL.arguments(), "--bytes", size)
                if variant.system == "kafka":
                    self.warm_jvm(system)
                os.sync()
            yield system

    def warm_jvm(self, system: System) -> None:
        """Small fetches from the page cache make the most calls."""
        limit = ("--seconds", str(WARM_UP_RUN_SECONDS))
        read = functools.partial(self.reader(system, min(self.options.fetch_mib)).read, *limit)
        self.lineup.warm_jvm(system, lambda: without_compiler(system, read), CPU)

    def disk_turn(self) -> None:
        run = device.read_limit(self.fio_file, self.options.cold_mib << 20, self.options.broker_core)
        self.lineup.record(CATCH_UP, FIO, FIO, run, f"{run[RATE]:.0f} MB/s")

    def segments_turn(self, system: System) -> None:
        with system.awake():
            self.measure(system, "segments", self.options.fetch_mib)
            if self.has_producer(system):
                self.record_latency("none", system, self.produce(system))

    def backlog_turn(self, variant: Variant) -> None:
        """A broker that waited for its turn would write its backlog to the segments."""
        for fetch_mib in self.options.fetch_mib:
            with self.filled(variant, "backlog") as system, system.awake():
                self.measure(system, "backlog", [fetch_mib])

    def measure(self, system: System, source: str, sizes_mib: list[int]) -> None:
        time.sleep(SETTLE_SECONDS)
        for size in sizes_mib:
            run = self.cold(system, size, self.read_alone)
            self.lineup.record(CATCH_UP, catch_up_cell(source, size), system, run, f"{run[RATE]:.0f} MB/s")
        if not self.has_producer(system):
            return
        if source == "segments":
            system.drop_page_cache()
            time.sleep(RECOVERY_SECONDS)
        for size in sizes_mib:
            self.record_latency(
                catch_up_cell(source, size), system, self.cold(system, size, self.read_beside)
            )

    def has_producer(self, system: System) -> bool:
        """Kafka's producers do not wait for the disk, and the release's tables have only comparisons."""
        return system.name != "kafka" and not self.options.is_release

    def record_latency(self, cell: str, system: System, run: Run) -> None:
        self.lineup.record(BESIDE, cell, system, run, f"produce p99 {run['latency_ms']['p99']:.1f} ms")

    def cold(self, system: System, fetch_mib: int, read: Callable[[System, int], Run]) -> Run:
        """Empties the page cache for `read`, and adds where its bytes came from."""

        def counters() -> dict[str, float]:
            backlog = system.server.metrics().get("backlog_fetched_bytes_total")
            disk: dict[str, float] = {"read_amplification": system.server.disk_bytes_read()}
            return disk | ({"backlog_share": sum(backlog)} if backlog else {})

        system.drop_page_cache()
        before = counters()
        run = read(system, fetch_mib) | {"fetch_mib": fetch_mib}
        return run | {key: (it - before[key]) / run["consumed_bytes"] for key, it in counters().items()}

    def read_alone(self, system: System, fetch_mib: int) -> Run:
        run = without_compiler(system, lambda: self.reader(system, fetch_mib).read("--loops", "1"))
        return run | {"consumed_bytes": run["bytes"]}

    def read_beside(self, system: System, fetch_mib: int) -> Run:
        seconds = LEAD_IN_SECONDS + self.options.seconds
        return self.reader(system, fetch_mib).beside(lambda: self.produce(system), seconds)

    def reader(self, system: System, fetch_mib: int) -> ColdReader:
        return ColdReader(self.producers.load, system, COLD_TOPIC, fetch_mib)

    def produce(self, system: System) -> Run:
        return self.producers.generate(system, PACED_TOPIC, PACED, self.options.seconds)
