"""The produce loads of the steady-state comparison."""

import dataclasses
from dataclasses import dataclass


@dataclass(frozen=True)
class Workload:
    """Options of `ringmain bench produce`, and the partition count of the topic."""

    label: str
    partitions: int
    batch_bytes: str
    connections: int
    batches_per_request: int = 1
    record_size: str = "1KiB"
    compression: str = "none"
    rate: int | None = None
    in_flight: int = 4

    @property
    def name(self) -> str:
        return with_partitions(self.label, self.partitions)

    def arguments(self) -> list[str]:
        words = f"--batch-bytes {self.batch_bytes} --connections {self.connections}"
        words += f" --batches-per-request {self.batches_per_request} --record-size {self.record_size}"
        words += f" --compression {self.compression} --in-flight {self.in_flight}"
        return (f"{words} --rate {self.rate}" if self.rate else words).split()


def with_partitions(label: str, partitions: int) -> str:
    return f"{label}, {partitions:,} partition{'s' if partitions > 1 else ''}"


SINGLE = Workload("1 record per batch", 100, "1", 16)
SMALL = Workload("25 × 2 KiB per request", 100, "2KiB", 4, batches_per_request=25, record_size="200")
MEDIUM = Workload("16 KiB batches", 100, "16KiB", 16)
# What a Java producer with default settings sends.
TYPICAL = Workload("12 × 16 KiB per request", 100, "16KiB", 8, batches_per_request=12)
LARGE = Workload("1 MB batches", 8, "1000000", 8)
ZSTD = Workload("16 KiB batches, zstd", 8, "16KiB", 8, record_size="100", compression="zstd")

# The most important first, except that loads with the same topic are adjacent.
THROUGHPUT = (
    TYPICAL,
    SINGLE,
    MEDIUM,
    SMALL,
    LARGE,
    ZSTD,
    dataclasses.replace(LARGE, partitions=1),
    dataclasses.replace(SINGLE, partitions=1000),
)
BY_BATCH_SIZE = (SINGLE, SMALL, MEDIUM, TYPICAL, LARGE)
# With fewer partitions, retention would delete Kafka's records before the kernel writes them.
SUSTAINED = (TYPICAL, dataclasses.replace(LARGE, partitions=TYPICAL.partitions), SINGLE)
RATES = (5_000, 1_000, 20_000)


def paced(rate: int) -> Workload:
    return Workload(f"{rate:,} records/s", 8, "1", 8, rate=rate)


def throughput(partition_counts: list[int] | None) -> list[Workload]:
    """The standard loads, or each of them at each given count that is enough for its requests."""
    if partition_counts is None:
        return list(THROUGHPUT)
    loads = (dataclasses.replace(it, partitions=count) for count in partition_counts for it in THROUGHPUT)
    return [
        it for it in dict.fromkeys(loads) if max(it.partitions // it.connections, 1) >= it.batches_per_request
    ]
