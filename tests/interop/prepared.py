"""A topic whose offsets have gaps. It is written once per broker and read by every client.

Each partition is one case, so one consumer per client covers them all. A client that cannot read a case
from Apache Kafka either gets a copy of the topic in which that partition is empty.

This module says what is written and what a consumer must get; `python/prepare.py` writes it.
"""

from dataclasses import dataclass
from typing import Any, Literal

Record = dict[str, Any]

SEGMENT_BYTES = 1 << 20
LARGE_BYTES = 600_000  # two such records never share a segment
BASE_TIMESTAMP_MS = 1_700_000_000_000


@dataclass
class Write:
    """What one new idempotent producer sends, and how its transaction ends if it has one."""

    keys: list[str]
    value_bytes: int = 20
    end: Literal["commit", "abort"] | None = None


@dataclass
class Case:
    """One partition. If it is compacted, its last record is alone in the active segment."""

    name: str
    partition: int
    writes: list[Write]
    compacted: bool = False
    log_start: int = 0

    def written(self) -> list[tuple[Write, dict[int, Record]]]:
        """Each write with its records by offset. A transaction marker takes one offset."""
        result, start = [], 0
        for write in self.writes:
            keys = enumerate(write.keys, start)
            result.append((write, {at: self.record(at, key, write.value_bytes) for at, key in keys}))
            start += len(write.keys) + (write.end is not None)
        return result

    def record(self, offset: int, key: str, value_bytes: int) -> Record:
        return {
            "partition": self.partition,
            "timestamp": BASE_TIMESTAMP_MS + offset,
            "key": key,
            "value": f"{self.partition}@{offset}".ljust(value_bytes, "."),
            "headers": {"case": self.name},
        }

    def markers(self) -> set[int]:
        return {max(records) + 1 for write, records in self.written() if write.end}

    def expected(self, read_committed: bool) -> dict[tuple[int, int], Record]:
        """What a consumer gets from the start of the log, by partition and offset."""
        hides_aborted = read_committed or self.compacted
        records = [
            (offset, record)
            for write, sent in self.written()
            for offset, record in sent.items()
            if offset >= self.log_start and not (write.end == "abort" and hides_aborted)
        ]
        if self.compacted:
            *closed, active = records
            newest = {record["key"]: (offset, record) for offset, record in closed}
            records = [*newest.values(), active]
        return {(self.partition, offset): record for offset, record in records}


def numbered(prefix: str, count: int) -> list[str]:
    return [f"{prefix}-{number}" for number in range(count)]


ROLL_SEGMENT = [Write(["closed"], LARGE_BYTES), Write(["active"], LARGE_BYTES)]

# Compaction keeps the header of each producer's last batch, and the marker that follows it.
MANY_PRODUCERS = [*[Write(["key"])] * 8, Write(["key"], end="commit"), Write(["key"], end="abort")] * 15

TRANSACTIONS = [
    Write(numbered("aborted-first", 30), end="abort"),
    Write(numbered("committed", 30), end="commit"),
    Write(numbered("aborted", 250), end="abort"),
    Write(numbered("aborted-again", 1), end="abort"),
    Write(numbered("plain", 30)),
]

CASES = [
    Case("compacted large records", 0, [Write(["key"] * 4, LARGE_BYTES)], compacted=True),
    Case(
        "compacted small records", 1, [Write(numbered("key", 200) * 40, 500), *ROLL_SEGMENT], compacted=True
    ),
    Case("emptied batches", 2, [*MANY_PRODUCERS, Write(["key"]), *ROLL_SEGMENT], compacted=True),
    Case("aborted transactions", 3, TRANSACTIONS),
    # The first segment is deleted, and the log starts inside a batch of the second.
    Case("deleted prefix", 4, [*ROLL_SEGMENT, Write(numbered("key", 300))], log_start=139),
]
