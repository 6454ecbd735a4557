"""The Markdown tables of the steady-state comparison."""

from collections.abc import Callable, Iterable, Iterator

from results import KEPT_RATE_SHARE, NAMES, Cell, Figure, Results, Run
from tables import CPU, MEMORY, RATE, middle, short

P50, P99, P99_9 = (f"latency_ms.{point}" for point in ("p50", "p99", "p99_9"))
AMPLIFICATION = "write_amplification"
BASELINE_TOLERANCE = 0.05
NONE = "-"
LONG_RETENTION, BUSY_LATENCY = "long-retention", "busy-latency"
CONCURRENT_AMPLIFICATION = "concurrent_write_amplification"
# The backlog changes by whole files, and one is about 1 % of a run.
BACKLOG_SHARE_MAX = 0.02
WRITTEN_SHARE_MIN = 0.9
DISK_READ_SHARE_MIN = 0.5


def markdown(results: Results) -> str:
    blocks = (
        [introduction(results), "† marks a figure that includes disturbed runs."] if results.cells else []
    )
    for title, lines in (
        ("Ringmain with fsync / Kafka without", against_kafka(results)),
        ("At equal durability", like_for_like(results)),
        ("Throughput and disk use", absolute(results)),
        ("Sustained load", sustained(results)),
        ("Sustained load with a long retention", long_retention(results)),
        ("Latency at a fixed rate", latencies(results)),
        ("Produce latency beside rolls, deletions and a catch-up read", busy_latency(results)),
        ("Ringmain / the baseline", against(results, "ringmain", "baseline")),
        ("Ringmain on epoll / on its default backend", against(results, "epoll", "ringmain")),
    ):
        if lines:
            blocks += [f"#### {title}", "\n".join(lines)]
    gaps = [f"- {it['cell']}, {it['cores']} core(s), {it['system']}: {it['failed']}" for it in results.gaps]
    if gaps:
        blocks += ["Not measured:", "\n".join(gaps)]
    return "\n\n".join(blocks)


def introduction(results: Results) -> str:
    machine, runs = results.environment, results.all()
    text = (
        f"Ringmain on {machine.get('io_backend', 'io_uring')}, Apache Kafka {machine['kafka']}, "
        f"Linux {machine['kernel']}, {machine['cores']} cores of {machine['processor']}.\n"
        f"{sum(run['disturbed'] for run in runs)} of {len(runs)} runs were disturbed; "
        f"steal time was {middle([100 * run['steal_share'] for run in runs])} %."
    )
    if kafka := results.all("kafka"):
        capped = sum(not it["settled"] for it in results.warm_ups)
        compiling = middle([100 * run["compiler_share"] for run in kafka])
        text += (
            f"\n{capped} of Kafka's {len(results.warm_ups)} warm-ups ended at the time cap. "
            f"In measured runs, its JIT compiler took {compiling} % of its CPU time."
        )
    return text


def table(head: list[str], rows: Iterable[list[str]], labels: int = 2) -> list[str]:
    """Without the rows and columns that have no figure."""
    filled = [row for row in rows if any(it != NONE for it in row[labels:])]
    columns = [at for at in range(len(head)) if any(row[at] != NONE for row in filled)]
    lines = [f"| {' | '.join(row[at] for at in columns)} |" for row in (head, *filled)]
    return [lines[0], "|---" * len(columns) + "|", *lines[1:]] if filled else []


def show(figure: Figure | None, unit: float = 1) -> str:
    return short(figure.median / unit) + "†" * figure.is_disturbed if figure else NONE


def show_ratio(figure: Figure | None, is_loss: Callable[[float], bool], has_range: bool = False) -> str:
    if figure is None:
        return NONE

    def digits(ratio: float) -> str:
        return f"{ratio:.2f}" if ratio < 2 else short(ratio)

    text = f"**{digits(figure.median)}**" if is_loss(figure.median) else digits(figure.median)
    text += "†" * figure.is_disturbed
    if has_range and len(figure.values) > 1:
        text += f" ({digits(min(figure.values))} to {digits(max(figure.values))})"
    return text


def compare(results: Results, cell: Cell, ours: str, other: str, tolerance: float = 0) -> list[str]:
    """The ratios of throughput, CPU per GB and p99."""
    rate, cpu, p99 = (results.ratio(cell, ours, other, key) for key in (RATE, CPU, P99))
    throughput = show_ratio(rate, lambda it: it < 1 - tolerance, has_range=True)
    if rate and results.rate(cell) and not any(results.fell_behind(cell, it) for it in (ours, other)):
        throughput = "fixed"
    return [throughput, *(show_ratio(it, lambda ratio: ratio > 1 + tolerance) for it in (cpu, p99))]


def short_runs(results: Results) -> list[Cell]:
    cells = [
        cell for cell in results.cells if cell.part not in ("disk", "sustained", LONG_RETENTION, BUSY_LATENCY)
    ]
    return sorted(cells, key=lambda cell: (cell.cores, results.rate(cell)))


def label(cell: Cell) -> list[str]:
    return [cell.name, str(cell.cores)]


def memory_ratio(results: Results, cell: Cell) -> str:
    return show_ratio(results.ratio(cell, "ringmain", "kafka", MEMORY), lambda it: it > 1)


def against_kafka(results: Results) -> list[str]:
    def row(cell: Cell) -> list[str]:
        name = f"{cell.name}, sustained" if cell.part == "sustained" else cell.name
        rounds = len(results.runs(cell, "ringmain").keys() & results.runs(cell, "kafka").keys())
        ratios = [*compare(results, cell, "ringmain", "kafka"), memory_ratio(results, cell)]
        return [name, str(cell.cores), str(rounds), *ratios]

    cells = [cell for cell in results.cells if cell.part == "sustained"] + short_runs(results)
    head = ["Load", "Cores", "Rounds", "Throughput", "CPU per GB", "p99 latency", "Memory"]
    return table(head, map(row, cells), labels=3)


def like_for_like(results: Results) -> list[str]:
    head = ["Load", "Cores", "Both fsync: throughput", "CPU per GB", "p99"]
    head += ["Neither does: throughput", "CPU per GB", "p99"]
    rows = (
        label(cell)
        + compare(results, cell, "ringmain", "kafka-flush")
        + compare(results, cell, "ringmain-relaxed", "kafka")
        for cell in short_runs(results)
    )
    return table(head, rows)


def disk_share(results: Results, cell: Cell, system: str) -> str:
    """What the device wrote, duplicates and padding included, as a share of its limit."""
    share = results.ratio(cell, system, "disk", RATE)
    amplification = results.figure(cell, system, AMPLIFICATION)
    if not (share and amplification):
        return NONE
    return f"{100 * share.median * amplification.median:.0f} %{'†' * share.is_disturbed}"


def absolute(results: Results) -> list[str]:
    systems = [it for it in NAMES if it not in ("baseline", "epoll")]

    def row(cell: Cell) -> list[str]:
        rates = [show(results.figure(cell, it, RATE)) for it in systems]
        written = [
            show(results.figure(cell, it, AMPLIFICATION)) for it in ("ringmain", "ringmain-relaxed", "kafka")
        ]
        limit = show(results.figure(cell, "disk", RATE))
        return [*label(cell), *rates, *written, limit, disk_share(results, cell, "ringmain")]

    head = ["Load", "Cores", *(f"{NAMES[it]}, MB/s" for it in systems)]
    head += ["Write amplification: Ringmain", "Relaxed", "Kafka", "Disk limit, MB/s", "Ringmain's disk use"]
    return table(head, (row(cell) for cell in short_runs(results) if not results.rate(cell)))


def sustained(results: Results) -> list[str]:
    def row(cell: Cell, system: str) -> list[str]:
        figures = [
            show(results.figure(cell, system, key)) for key in ("seconds", RATE, CPU, P99, AMPLIFICATION)
        ]
        memory = show(results.figure(cell, system, MEMORY), 1e6)
        return [cell.name, NAMES[system], *figures, disk_share(results, cell, system), memory]

    head = ["Load", "System", "Measured, s", "MB/s", "CPU-s/GB", "p99, ms", "Write amplification"]
    rows = (row(cell, system) for cell in results.cells if cell.part == "sustained" for system in NAMES)
    lines = table([*head, "Disk use", "Memory, MB"], rows)
    limits = (results.figure(cell, "disk", RATE) for cell in results.cells if cell.part == "disk")
    if limit := next(limits, None):
        lines = [f"The disk's sustained limit was {show(limit)} MB/s.", *([""] if lines else []), *lines]
    return lines


def show_range(figure: Figure | None, unit: float = 1) -> str:
    return middle([it / unit for it in figure.values]) + "†" * figure.is_disturbed if figure else NONE


def to_kafka(results: Results, cell: Cell, system: str, key: str) -> str:
    ratio = results.ratio(cell, system, "kafka", key) if system != "kafka" else None
    return show_ratio(ratio, lambda it: it < 1 if key == RATE else it > 1, has_range=True)


def faults(
    results: Results, cells: list[Cell], check: Callable[[Run], Iterator[str]], passed: str
) -> list[str]:
    """What `check` finds in the brokers' runs, or else `passed`."""
    found = [
        f"- **{NAMES[system]}, round {at.rpartition('#')[2]}: {fault}.**"
        for cell in cells
        for system in NAMES
        for at, run in results.runs(cell, system).items()
        for fault in check(run)
    ]
    return ["", *(found or [passed])]


def long_retention(results: Results) -> list[str]:
    """With the run in which busy-latency found Kafka's rate."""

    def row(cell: Cell, system: str) -> list[str]:
        def figure(key: str) -> Figure | None:
            return results.figure(cell, system, key)

        written = figure(CONCURRENT_AMPLIFICATION)
        return [
            *(cell.name, NAMES[system], show_range(figure(RATE)), to_kafka(results, cell, system, RATE)),
            *(show(figure("bytes"), 1e9), show(figure(CPU)), middle(written.values if written else [], 2)),
            *(show(figure("backlog_bytes"), 1e9), show_range(figure("backlog_growth_share"), 0.01)),
            show(results.figure(cell, "disk", RATE)) if figure(RATE) else NONE,
        ]

    cells = [it for it in results.cells if it.part in (LONG_RETENTION, BUSY_LATENCY) and not results.rate(it)]
    head = ["Load", "System", "MB/s", "x Kafka (aim: 1.2)", "Measured, GB", "CPU-s/GB"]
    head += ["Bytes written per byte", "Backlog at the end, GB", "Its growth, % of the bytes", "fio, MB/s"]
    lines = table(head, (row(cell, system) for cell in cells for system in NAMES))
    passed = "In no measured period did the backlog grow, or the page cache absorb the writes."
    return lines and lines + faults(results, cells, deferred_writes, passed)


def deferred_writes(run: Run) -> Iterator[str]:
    if (share := run.get("backlog_growth_share", 0)) > BACKLOG_SHARE_MAX:
        yield f"the backlog still grew, by {100 * share:.0f} % of the bytes; raise --sustained-seconds"
    elif (share := run.get("not_written_back_share", 0)) > BACKLOG_SHARE_MAX:
        yield f"{100 * share:.0f} % of the bytes were not written back; lower --backlog-mib"
    if CONCURRENT_AMPLIFICATION not in run:
        yield "the disk's writes could not be counted"
    elif (share := run[CONCURRENT_AMPLIFICATION]) < WRITTEN_SHARE_MIN:
        yield f"the page cache absorbed {100 * (1 - share):.0f} % of the bytes; raise --sustained-seconds"


def busy_latency(results: Results) -> list[str]:
    def row(cell: Cell, system: str) -> list[str]:
        def figure(key: str) -> Figure | None:
            return results.figure(cell, system, key)

        tails = [(show_range(figure(key)), to_kafka(results, cell, system, key)) for key in (P99, P99_9)]
        activity = ["rolled_segments", "deleted_segments", "consumed_megabytes_per_second"]
        activity += ["disk_read_megabytes_per_second", AMPLIFICATION]
        return [
            *(cell.name, NAMES[system], show(figure(RATE)), show(figure(P50)), *tails[0], *tails[1]),
            *(show(figure(key)) for key in activity),
        ]

    cells = [it for it in results.cells if it.part == BUSY_LATENCY and results.rate(it)]
    if not cells:
        return []
    head = ["Load", "System", "MB/s", "p50, ms", "p99, ms", "x Kafka (aim: 0.5)", "p99.9, ms", "x Kafka"]
    head += ["Segments rolled, at least", "Deleted, at least", "Consumer, MB/s", "Disk reads, MB/s"]
    head += ["Bytes written per byte"]
    runs = (run for cell in cells for system in NAMES for run in results.runs(cell, system).values())
    passed = "Every run kept the rate, and had rolls, deletions and disk reads in its measured period."
    return [
        *dict.fromkeys(map(rate_origin, runs)),
        "",
        *table(head, (row(cell, system) for cell in cells for system in NAMES)),
        *faults(results, cells, missing_work, passed),
    ]


def rate_origin(run: Run) -> str:
    kafka = run["kafka_sustained"]
    return (
        f"Kafka sustained {short(kafka[RATE])} MB/s over {short(kafka['bytes'] / 1e9)} GB, after a lead-in "
        f"of {short(kafka['lead_in_bytes'] / 1e9)} GB. The fixed rate is {run['rate']:,} records/s."
    )


def missing_work(run: Run) -> Iterator[str]:
    if (share := run["records_per_second"] / run["rate"]) < KEPT_RATE_SHARE:
        yield f"it took only {100 * share:.0f} % of the rate, so its latency is that of a growing queue"
    for work in ("rolled", "deleted"):
        if not run[f"{work}_segments"]:
            yield f"no segment was {work}; raise --busy-seconds or lower --segment-mib"
    read, consumed = run["disk_read_megabytes_per_second"], run["consumed_megabytes_per_second"]
    if not consumed or read < DISK_READ_SHARE_MIN * consumed:
        yield f"the consumer got {short(consumed)} MB/s, and {short(read)} MB/s came from the disk"


def latencies(results: Results) -> list[str]:
    def percentiles(cell: Cell, system: str) -> str:
        figures = [it for key in (P50, P99, P99_9) if (it := results.figure(cell, system, key))]
        text = " / ".join(short(it.median) for it in figures) + "†" * any(it.is_disturbed for it in figures)
        return f"{text} (fell behind)" if results.fell_behind(cell, system) else text or NONE

    def row(cell: Cell) -> list[str]:
        floor = [results.ratio(cell, "ringmain", "floor-direct", key) for key in (P50, P99)]
        ratios = [show_ratio(it, lambda _: False) for it in floor]
        return [*label(cell), *(percentiles(cell, it) for it in systems), *ratios]

    systems = [it for it in NAMES if it not in ("baseline", "epoll")]
    head = ["p50 / p99 / p99.9, ms", "Cores", *(NAMES[it] for it in systems), "Ringmain / floor: p50", "p99"]
    return table(head, (row(cell) for cell in short_runs(results) if results.rate(cell)))


def against(results: Results, system: str, baseline: str) -> list[str]:
    rows = (
        label(cell) + compare(results, cell, system, baseline, BASELINE_TOLERANCE)
        for cell in short_runs(results)
    )
    return table(["Load", "Cores", "Throughput", "CPU per GB", "p99 latency"], rows)
