"""The Markdown tables of the part volume."""

from collections.abc import Iterator
from pathlib import Path

from release import TAIL, Quantity, Systems, figure
from results import NAMES
from steady_tables import table
from tables import RATE, Runs, middle
from volume_rows import FIXED_RATE_MEGABYTES, FULL_SPEED_MEGABYTES, OPERATIONS_PER_SECOND, PART, ROWS, Row

WRITTEN, READ = "bytes_written_per_byte", "bytes_read_per_byte"
PEAK_BYTES, PEAK_OPERATIONS = "peak_bytes_over_mean", "peak_operations_over_mean"
PEAK_UNMERGED = "peak_unmerged_operations_over_mean"
OTHERS = ("baseline", "epoll")
HEAD = ["Load", "Figure", "Ringmain", "Kafka, no fsync", "Ratio", *(NAMES[it] for it in OTHERS)]


def markdown(path: Path) -> str:
    runs = Runs.read(path, (PART,))
    blocks = [introduction(runs)] if runs.all() else []
    for megabytes in (FULL_SPEED_MEGABYTES, FIXED_RATE_MEGABYTES):
        rows = [it for it in ROWS if it.volume_megabytes == megabytes]
        if lines := table(HEAD, (line for it in rows for line in figures(it, systems(runs, it)))):
            blocks += [
                f"#### A volume of {megabytes} MB/s and {OPERATIONS_PER_SECOND:,} IOPS",
                "\n".join(lines),
            ]
    if runs.failures:
        blocks.append("\n".join(f"- Failed: {it}" for it in runs.failures))
    return "\n\n".join(blocks)


def introduction(runs: Runs) -> str:
    machine, every = runs.environment, runs.all()
    text = (
        f"Revision {machine['revision']} on {machine['io_backend']}, Apache Kafka {machine['kafka']}, "
        f"Linux {machine['kernel']}, {machine['cores']} cores of {machine['processor']}. "
        f"Steal time was {middle([100 * it['steal_share'] for it in every])} %."
    )
    if not all(it.get("is_warm", True) for it in every):
        shares = middle(
            [100 * it["compiler_share"] for it in every if "is_warm" in it and "compiler_share" in it]
        )
        text += f" Kafka's warm-up ended at its cap; compiling then took {shares} % of its CPU time."
    return text


def systems(runs: Runs, row: Row) -> Systems:
    """Kafka's runs alone appear only once, although several rows may share them."""
    ours = runs.by_cell.get((PART, row.name), {})
    if not ours and row.for_kafka in ROWS:
        return {}
    return ours | {"kafka": runs.rounds(PART, row.for_kafka.name, "kafka")}


def figures(row: Row, found: Systems) -> Iterator[list[str]]:
    for index, quantity in enumerate(quantities(row)):
        ours, theirs = (quantity.values(found, it) for it in ("ringmain", "kafka"))
        cells = [figure(ours), figure(theirs), quantity.ratio(ours, theirs)]
        cells += [figure(quantity.values(found, it)) for it in OTHERS]
        yield ["" if index else row.name, quantity.title, *cells]


def quantities(row: Row) -> tuple[Quantity, ...]:
    if row.percent:
        return (
            TAIL,
            Quantity("Largest 100 ms over the mean: bytes", PEAK_BYTES),
            Quantity("The same for operations", PEAK_OPERATIONS),
            Quantity("The same before merging", PEAK_UNMERGED),
        )
    cost = ("Bytes read per byte", READ) if row.is_read_back else ("Bytes written per byte", WRITTEN)
    return Quantity("Part of the volume's rate", RATE, row.volume_megabytes), Quantity(*cost)
