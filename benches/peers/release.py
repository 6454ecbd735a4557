"""`run release`: the options and the tables of the long comparison with Kafka.

Every round counts, and a ratio is that of the two medians in its row.
"""

import statistics
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import cluster_table
from read_tables import APPLICATION, CATCH_UP, FIO, RECORD_CPU, SATURATED_SHARE
from results import Results, Run, value
from steady_tables import AMPLIFICATION, NONE, P50, P99, introduction, table
from tables import CPU, MEMORY, RATE, Runs, middle, short

OPTIONS = (
    *("--only", "application,catch-up,latency,perf-test,e2e-latency,sustained,failover,start"),
    *("--systems", "ringmain,kafka,kafka-flush", "--core-counts", "1"),
    *("--rates", "5000", "--latency-rates", "1000", "--sources", "segments", "--cold-mib", "3072"),
)
# Ringmain notices a killed process by its closed port. Only a hang makes both systems wait for a timeout.
FAULTS = {"pause": "Failover, a broker hangs", "kill-controller": "Failover, the controller's node is killed"}
HEAD = ["Ringmain", "Kafka", "Ratio", "Kafka with fsync", "Ratio"]

# Runs by system and round.
Systems = dict[str, dict[str, Run]]


def figure(values: list[float]) -> str:
    """With enough decimals to derive a ratio from the median."""
    size = statistics.median(values or [0])
    return middle(values, digits=sum(size < it for it in (50, 5, 0.5)))


@dataclass(frozen=True)
class Quantity:
    title: str
    key: str
    unit: float = 1

    def values(self, systems: Systems, name: str) -> list[float]:
        found = (value(run, self.key) for run in systems.get(name, {}).values())
        return [it / self.unit for it in found if it is not None]

    def ratio(self, ours: list[float], theirs: list[float]) -> str:
        """Bold where Ringmain is behind."""
        if not (ours and theirs and statistics.median(theirs)):
            return NONE
        ratio = statistics.median(ours) / statistics.median(theirs)
        text = short(ratio) if ratio >= 2 else f"{ratio:.2f}" if ratio >= 0.1 else f"{ratio:#.2g}"
        return f"**{text}**" if (ratio < 1 if self.key == RATE else ratio > 1) else text

    def compared(self, systems: Systems, *names: str) -> list[str]:
        """The cells below `HEAD`. With several `names`, Ringmain has a column for each."""
        ours = [self.values(systems, it) for it in names or ["ringmain"]]
        cells = [figure(it) for it in ours]
        for other in ("kafka", "kafka-flush"):
            theirs = self.values(systems, other)
            cells += [figure(theirs), "; ".join(self.ratio(it, theirs) for it in ours) if theirs else NONE]
        return [self.title, *cells]


THROUGHPUT = Quantity("MB/s", RATE)
COST = Quantity("CPU, s/GB", CPU)
TAIL = Quantity("p99, ms", P99)
RESIDENT = Quantity("Memory, MB", MEMORY, 1e6)


class Report:
    def __init__(self, path: Path):
        self.runs, self.results = Runs.read(path), Results(path)
        steady = {(cell.part, cell.name): it for cell, it in self.results.cells.items() if cell.cores == 1}
        self.cells: dict[tuple[str, str], Systems] = self.runs.by_cell | steady

    def part(self, part: str) -> dict[str, Systems]:
        return {cell: it for (found, cell), it in self.cells.items() if found == part and cell != FIO}

    def by_shards(self, part: str, *quantities: Quantity) -> list[str]:
        cells = self.part(part)
        prefix = "ringmain, "
        names = list(
            dict.fromkeys(it for systems in cells.values() for it in systems if it.startswith(prefix))
        )
        head = ["Load", "Figure", *(it.capitalize() for it in names or HEAD[:1]), *HEAD[1:]]
        return table(head, (row for cell, it in cells.items() for row in rows(cell, it, quantities, *names)))

    def sustained(self) -> list[str]:
        quantities = (THROUGHPUT, COST, TAIL, Quantity("Bytes written per byte", AMPLIFICATION), RESIDENT)
        found = []
        for cell, systems in self.part("sustained").items():
            first, *others = rows(cell, systems, quantities)
            found += [[*first, middle(THROUGHPUT.values(systems, "disk"))], *([*it, ""] for it in others)]
        return table(["Load", "Figure", *HEAD, FIO], found)

    def catch_up(self) -> list[str]:
        limit = self.runs.values(CATCH_UP, FIO, FIO, RATE)
        return self.by_shards(CATCH_UP, THROUGHPUT, COST) + (
            ["", f"fio: {middle(limit)} MB/s"] if limit else []
        )

    def others(self) -> Iterator[list[str]]:
        for part, quantities in (
            ("latency", (Quantity("p50, ms", P50), TAIL)),
            ("e2e-latency", (Quantity("Mean, ms", "latency_ms.mean"),)),
            ("perf-test", (THROUGHPUT, COST)),
        ):
            for cell, systems in self.part(part).items():
                yield from rows(cell, systems, quantities)
        for fault, systems in self.part(cluster_table.PART).items():
            yield from rows(FAULTS.get(fault, fault), systems, (Quantity("Seconds", cluster_table.SLOWEST),))
        for systems in self.part("start").values():
            # The smaller heap is Kafka's default, and favours it here.
            shipped = systems | {"kafka": systems.get("kafka-1g", {})}
            yield from rows("Startup", shipped, (Quantity("Seconds", "start_seconds"), RESIDENT))

    def notes(self) -> Iterator[str]:
        if self.results.cells:
            yield introduction(self.results)
        for (part, cell), systems in self.runs.by_cell.items():
            kafka = systems.get("kafka", {}).values()
            if not all(run.get("is_warm", True) for run in kafka):
                share = middle([100 * run["compiler_share"] for run in kafka])
                yield f"- {part}, {cell}: Kafka's warm-up ended at its cap; compiling then took {share} %."
        for cell, systems in self.part(APPLICATION).items():
            for side in ("broker", "client"):
                shares = {it: self.runs.values(APPLICATION, cell, it, f"{side}_share") for it in systems}
                if busy := [name for name, it in shares.items() if statistics.median(it) > SATURATED_SHARE]:
                    yield f"- {cell}: the {side}s' core was saturated with {'; '.join(busy)}."
        yield from (f"- Failed: {it}" for it in self.runs.failures)
        yield from (f"- Failed: {it['cell']}, {it['system']}: {it['failed']}" for it in self.results.gaps)


def rows(cell: str, systems: Systems, quantities: tuple[Quantity, ...], *names: str) -> Iterator[list[str]]:
    for index, quantity in enumerate(quantities):
        yield ["" if index else cell, *quantity.compared(systems, *names)]


def markdown(path: Path) -> str:
    report = Report(path)
    blocks = {
        "An ordinary application": report.by_shards(
            APPLICATION, Quantity("CPU, µs/record", RECORD_CPU), TAIL
        ),
        "Sustained writes": report.sustained(),
        "Catch-up reads": report.catch_up(),
        "Latency, Kafka's tools, failover and startup": table(["Load", "Figure", *HEAD], report.others()),
        "Conditions": list(report.notes()),
    }
    return "\n\n".join("\n".join([f"## {title}", "", *lines]) for title, lines in blocks.items() if lines)
