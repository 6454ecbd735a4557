"""What the part volume measures."""

import dataclasses
from dataclasses import dataclass

import workloads

PART = "volume"
OPERATIONS_PER_SECOND = 3000
FULL_SPEED_MEGABYTES = 125
# Low enough that no broker's core is full at a fixed rate.
FIXED_RATE_MEGABYTES = 40

JAVA = "Java application"
SMALL = dataclasses.replace(workloads.SMALL, connections=8)
LOADS = {
    "small": SMALL,
    "wide": dataclasses.replace(SMALL, partitions=1000),
    "single": dataclasses.replace(workloads.SINGLE, in_flight=16),
    "medium": workloads.TYPICAL,
}


@dataclass(frozen=True)
class Row:
    # `JAVA`, or a key of `LOADS`.
    load: str
    # Of the volume's rate; 0 is full speed.
    percent: int = 0
    is_read_back: bool = False
    # 0 is Ringmain's default.
    shards: int = 0
    is_relaxed: bool = False

    @property
    def name(self) -> str:
        name = self.load + f" on {self.shards} shards" * bool(self.shards)
        name += " with relaxed fsync" * self.is_relaxed
        if self.is_read_back:
            return f"{name} read back"
        return f"{name} at {self.percent} %" if self.percent else f"{name} at full speed"

    @property
    def volume_megabytes(self) -> int:
        return FIXED_RATE_MEGABYTES if self.percent else FULL_SPEED_MEGABYTES

    @property
    def for_kafka(self) -> "Row":
        """Without Ringmain's settings. Rows that differ only in those share one run of Kafka."""
        return dataclasses.replace(self, shards=0, is_relaxed=False)

    def records_per_second(self, record_bytes: int) -> int:
        return self.volume_megabytes * 10**6 * self.percent // 100 // record_bytes


ROWS = (
    Row("small"),
    Row("wide"),
    Row("single"),
    Row("small", shards=8),
    Row("medium", is_relaxed=True),
    Row("small", is_relaxed=True),
    Row("small", is_read_back=True),
    Row("medium", is_read_back=True),
    Row("small", percent=40),
    Row("wide", percent=35),
    Row("small", percent=40, shards=8),
    Row(JAVA, percent=40),
    Row(JAVA, percent=70),
)


def chosen(text: str) -> list[Row]:
    return [it for it in ROWS if text in it.name]
