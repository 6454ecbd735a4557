"""The Markdown tables of the parts application, highest-rate, session and catch-up."""

from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from results import Run
from tables import CPU, RATE, Runs, heading, median, middle

APPLICATION, SESSION, CATCH_UP, BESIDE = "application", "session", "catch-up", "beside-catch-up"
HIGHEST_RATE = "highest-rate"
P99_MS_MAX = 100
SATURATED_SHARE = 0.9
FIO = "fio"
RECORD_CPU = "cpu_us_per_record"
P99 = "latency_ms.p99"
FETCHES = "fetches_per_record"
SESSION_FETCHES_MIN = 0.8


def session_cell(rate: int, partitions: int) -> str:
    return f"{rate:,} records/s, session of {partitions:,}"


def catch_up_cell(source: str, fetch_mib: int) -> str:
    return f"{source}, fetches of {fetch_mib} MiB"


@dataclass(frozen=True)
class Row:
    runs: Runs
    part: str
    cell: str
    system: str

    def values(self, key: str) -> list[float]:
        return self.runs.values(self.part, self.cell, self.system, key)

    def option(self, key: str) -> int:
        return int(max(self.values(key), default=0))

    def figure(self, key: str) -> str:
        return middle(self.values(key))

    def percent(self, key: str) -> str:
        return median([100 * it for it in self.values(key)])

    def ratio(self, key: str, other: str, cell: str = "") -> str:
        if (other, cell or self.cell) == (self.system, self.cell):
            return "-"
        return middle(self.runs.ratios(self.part, self.cell, other, key, self.system, cell), digits=2)

    def to_baseline(self, key: str) -> str:
        """Against the baseline with as many shards. That of epoll is the default backend."""
        return self.ratio(key, self.system.replace("ringmain", "baseline").replace("epoll", "ringmain"))


def application(row: Row) -> dict[str, str]:
    return {
        "CPU, µs": row.figure(RECORD_CPU),
        "x Kafka": row.ratio(RECORD_CPU, "kafka"),
        "x baseline": row.to_baseline(RECORD_CPU),
        "fsyncs": row.figure("fsyncs_per_record"),
        "Wakeups": row.figure("wakeups_per_record"),
        "Messages between cores": row.figure("messages_per_record"),
        "End-to-end p99, ms": row.figure(P99),
        "Brokers; clients, % of a core": f"{row.percent('broker_share')}; {row.percent('client_share')}",
    }


def highest_rate(row: Row) -> dict[str, str]:
    kafka = Row(row.runs, row.part, row.cell, "kafka")
    is_low, is_high = (any(row.values(key)) for key in ("is_lower_bound", "is_upper_bound"))
    is_kafka_low, is_kafka_high = (any(kafka.values(key)) for key in ("is_lower_bound", "is_upper_bound"))
    limits = Counter(map(limit, row.runs.rounds(row.part, row.cell, row.system).values()))
    shares = (row.percent(f"missed.{side}_core_share") for side in ("broker", "client"))
    return {
        "Records/s": bound(row.figure("rate"), is_low, is_high),
        "x Kafka (aim with 3 replicas: 2)": bound(
            row.ratio("rate", "kafka"), is_low or is_kafka_high, is_high or is_kafka_low
        ),
        "x baseline": row.to_baseline("rate"),
        "p99, ms": row.figure(P99),
        "Lowest rate that missed": row.figure("missed.rate"),
        "There: brokers'; clients' core, % busy": "; ".join(shares),
        "Limit (rounds)": ", ".join(f"{name} ({rounds})" for name, rounds in limits.most_common()),
    }


def limit(run: Run) -> str:
    if run["is_upper_bound"]:
        return "missed at every rate"
    is_broker_full = run["missed"]["broker_core_share"] > SATURATED_SHARE
    if run["is_lower_bound"]:
        return "**both cores**" if is_broker_full else "**clients' core**"
    return "brokers' core" if is_broker_full else "neither core"


def bound(figure: str, is_lower: bool, is_upper: bool) -> str:
    if figure == "-" or not (is_lower or is_upper):
        return figure
    return f"{figure}, inconclusive" if is_lower and is_upper else f"{'≥' if is_lower else '≤'} {figure}"


def session(row: Row) -> dict[str, str]:
    smallest = min(run["partitions"] for run in row.runs.all() if run["part"] == SESSION)
    return {
        "CPU, µs": row.figure(RECORD_CPU),
        f"x session of {smallest:,}": row.ratio(
            RECORD_CPU, row.system, session_cell(row.option("rate"), smallest)
        ),
        "Fetches": row.figure(FETCHES),
    } | application(row)


def catch_up(row: Row) -> dict[str, str]:
    return {
        "MB/s": row.figure(RATE),
        "x fio": row.ratio(RATE, FIO, FIO),
        "x Kafka": row.ratio(RATE, "kafka", catch_up_cell("segments", row.option("fetch_mib"))),
        "x baseline": row.to_baseline(RATE),
        "CPU-s/GB": row.figure(CPU),
    } | sources(row)


def beside(row: Row) -> dict[str, str]:
    return {
        "Produce p99, ms": row.figure(P99),
        "x baseline": row.to_baseline(P99),
        "Consumer, MB/s": row.figure("consumed_megabytes_per_second"),
    } | sources(row)


def sources(row: Row) -> dict[str, str]:
    return {
        "Bytes read per byte delivered": middle(row.values("read_amplification"), digits=2),
        "From the backlog, %": row.percent("backlog_share"),
    }


TABLES = {
    APPLICATION: ("An ordinary application, per record", application),
    HIGHEST_RATE: (f"Highest rate with an end-to-end p99 under {P99_MS_MAX} ms", highest_rate),
    SESSION: ("One active partition, per record", session),
    CATCH_UP: ("One consumer from the disk", catch_up),
    BESIDE: ("Consumer beside a producer", beside),
}


def table(runs: Runs, part: str) -> str:
    title, columns = TABLES[part]
    rows = [
        Row(runs, *at, system) for at, systems in runs.by_cell.items() if at[0] == part for system in systems
    ]
    if not rows:
        return ""
    head = [title, "System", *columns(rows[0])]
    cells = [head, ["---"] * len(head), *([it.cell, it.system, *columns(it).values()] for it in rows)]
    lines = [f"| {' | '.join(it)} |" for it in cells]
    if cold := [it.cell for it in rows if not all(it.values("is_warm"))]:
        lines.append(f"\nKafka's warm-up had not settled, so raise --jvm-warm-up: {'; '.join(cold)}.")
    if any(any(it.values("is_lower_bound")) for it in rows):
        lines.append("\nWhere the clients' core was full, the broker's rate is only a lower bound.")
    if part == SESSION and any(min(it.values(FETCHES)) < SESSION_FETCHES_MIN for it in rows):
        lines.append("\nRecords shared fetches, which hides the cost of a session: lower --rates.")
    return "\n".join(lines)


def markdown(path: Path) -> str:
    runs = Runs.read(path, tuple(TABLES))
    blocks = [text for part in TABLES if (text := table(runs, part))]
    if blocks:
        blocks.insert(0, f"{heading(runs)} Ringmain fsyncs before it acknowledges, and so does kafka-flush.")
    return "\n\n".join(blocks + [f"Failed: {it}" for it in runs.failures])
