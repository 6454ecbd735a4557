"""The Markdown table of a three-node run."""

import statistics
from dataclasses import dataclass
from pathlib import Path

from failover import FAULTS
from tables import CPU, MEMORY, RATE, Runs, backends, middle

PART = "cluster"
SINGLE_NODE = "ringmain-single"
SLOWEST = "slowest_seconds"
P50 = "latency_ms.p50"


@dataclass(frozen=True)
class Row:
    title: str
    load: str
    key: str
    other: str = "kafka"
    other_load: str | None = None
    unit: float = 1


ROWS = (
    Row("Slowest acknowledgement after SIGKILL of a leader, s", "kill", SLOWEST),
    Row("The same for the controller's node, s", "kill-controller", SLOWEST),
    Row("The same after SIGSTOP of a leader, s", "pause", SLOWEST),
    Row("SIGKILL with 1,000 partitions, s", "kill-1000", SLOWEST),
    Row("The same against Ringmain with 6, s", "kill-1000", SLOWEST, other="ringmain", other_load="kill"),
    Row("One record to each of 1,000 partitions without a fault, s", "kill-1000", "undisturbed_seconds"),
    Row("CPU-s/GB, one record per batch", "single", CPU),
    Row("CPU-s/GB, 16 KiB batches", "16k", CPU),
    Row("CPU-s/GB, 1 MB batches", "1m", CPU),
    Row("Records/s, one record per batch", "single", "records_per_second"),
    Row("MB/s, 16 KiB batches", "16k", RATE),
    Row("MB/s, 1 MB batches", "1m", RATE),
    Row("p50 of one record at a time, ms", "latency", P50),
    Row("The same against a single Ringmain node, ms", "latency", P50, other=SINGLE_NODE),
    Row("Resident MB, one record per batch", "single", MEMORY, unit=1e6),
    Row("Resident MB, 16 KiB batches", "16k", MEMORY, unit=1e6),
    Row("Resident MB, 1 MB batches", "1m", MEMORY, unit=1e6),
)


def line(runs: Runs, row: Row) -> str | None:
    ours = runs.values(PART, row.load, "ringmain", row.key)
    theirs = runs.values(PART, row.other_load or row.load, row.other, row.key)
    if not (ours or theirs) or (row.other != "kafka" and not (ours and theirs)):
        return None
    if row.load in FAULTS and ours and theirs:
        # Failovers do not alternate, so they have no pairs.
        ratios = [statistics.median(ours) / statistics.median(theirs)]
    else:
        ratios = runs.ratios(PART, row.load, row.other, row.key)
    figures = [middle([value / row.unit for value in values]) for values in (ours, theirs)]
    return f"| {' | '.join([row.title, *figures, middle(ratios)])} |"


def markdown(path: Path) -> str:
    runs = Runs.read(path, (PART,))
    machine = runs.environment
    head = (
        f"{machine['date'][:10]}, revision {machine['revision']} "
        f"on {machine.get('io_backend', 'io_uring')}, Apache Kafka {machine['kafka']}, "
        f"librdkafka {machine['librdkafka']}, {machine['cores']} cores of {machine['processor']}."
    )
    if steal := [100 * run["steal_share"] for run in runs.all() if "steal_share" in run]:
        head += f" Steal time was {middle(steal)} %."
    lines = [
        head,
        "",
        "| Measurement | Ringmain | Kafka, unless stated | Ratio |",
        "|---|---|---|---|",
    ]
    lines += filter(None, (line(runs, row) for row in ROWS))
    if len(compared := backends(runs)) > 2:
        lines += ["", *compared]
    for _, load in runs.by_cell:
        costs = [] if load in FAULTS else runs.values(PART, load, "kafka", CPU)
        if costs and costs[-1] < 0.85 * costs[0]:
            fall = 1 - costs[-1] / costs[0]
            lines.append(f"\nKafka may not be warm on `{load}`: its CPU per GB fell by {fall:.0%}.")
    lines += [f"\nFailed: {failure}" for failure in runs.failures]
    return "\n".join(lines)
