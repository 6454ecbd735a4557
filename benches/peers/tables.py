"""The Markdown tables of the parts start, consume, clients and guarantees, and number formats."""

import json
import statistics
from dataclasses import dataclass
from pathlib import Path

RATE = "megabytes_per_second"
CPU = "cpu_seconds_per_gigabyte"
MEMORY = "resident_bytes"
OTHERS = ("kafka", "kafka-flush", "floor", "floor-direct")
PLAIN = "at least once"
PARTS = ("start", "consume", "clients", "guarantees")


@dataclass
class Runs:
    """Every run of a raw file, found by part, cell, system and round."""

    environment: dict
    by_cell: dict[tuple[str, str], dict[str, dict[str, dict]]]
    failures: list[str]

    @staticmethod
    def read(path: Path, parts: tuple[str, ...] | None = None) -> "Runs":
        runs = Runs({}, {}, [])
        for line in path.read_text(encoding="utf-8").splitlines():
            run = json.loads(line)
            if "environment" in run:
                runs.environment |= run["environment"]
            elif "cores" in run:
                continue  # of the steady state, which results.py reads
            elif parts and run["part"] not in parts:
                continue
            elif "failed" in run:
                runs.failures.append(f"{run['part']}, {run['cell']}: {run['failed']}")
            else:
                systems = runs.by_cell.setdefault((run["part"], run["cell"]), {})
                systems.setdefault(run["system"], {})[run["round"]] = run
        return runs

    def values(self, part: str, cell: str, system: str, key: str) -> list[float]:
        rounds = self.rounds(part, cell, system).values()
        return [value(run, key) for run in rounds if key.partition(".")[0] in run]

    def rounds(self, part: str, cell: str, system: str) -> dict[str, dict]:
        return self.by_cell.get((part, cell), {}).get(system, {})

    def ratios(
        self, part: str, cell: str, other: str, key: str, system: str = "ringmain", other_cell: str = ""
    ) -> list[float]:
        """Ours by the other's, round by round."""
        ours, theirs = self.rounds(part, cell, system), self.rounds(part, other_cell or cell, other)
        both = [(value(ours[at], key), value(theirs[at], key)) for at in ours if at in theirs]
        return [mine / other for mine, other in both if other > 0]

    def all(self) -> list[dict]:
        return [
            run
            for cell in self.by_cell.values()
            for rounds in cell.values()
            for run in rounds.values()
        ]


def value(run: dict, key: str) -> float:
    """`latency_ms.p99` is a key within a key."""
    for part in key.split("."):
        run = run[part]
    return run


def median(values: list[float]) -> str:
    return short(statistics.median(values)) if values else "-"


def middle(values: list[float], digits: int | None = None) -> str:
    """The median, with the lowest and the highest of several."""
    show = short if digits is None else lambda number: f"{number:,.{digits}f}"
    if len(values) < 2:
        return show(values[0]) if values else "-"
    return f"{show(statistics.median(values))} ({show(min(values))} to {show(max(values))})"


def short(number: float) -> str:
    """Two digits that say something, and no fewer before the point."""
    if number >= 10:
        return f"{number:,.0f}"
    return f"{number:.1f}" if number >= 1 else f"{number:.2f}"


# ---- Everything --------------------------------------------------------------------------------


def throughput(runs: Runs) -> list[str]:
    """Rates as ratios, then each system's processor time."""
    ratios = "| x Kafka | x Kafka flushing | x floor | x floor flushing "
    costs = "| CPU-s/GB | Kafka | Kafka flushing | floor | floor flushing |"
    lines = [f"| | MB/s {ratios}{costs}", f"|---|{'---|' * 10}"]
    for part, cell in runs.by_cell:
        if part not in ("consume", "clients"):
            continue
        shown = [f"{part}, {cell}", median(runs.values(part, cell, "ringmain", RATE))]
        shown += [middle(runs.ratios(part, cell, other, RATE)) for other in OTHERS[:2]]
        shown += [median(runs.ratios(part, cell, other, RATE)) for other in OTHERS[2:]]
        shown += [median(runs.values(part, cell, system, CPU)) for system in ("ringmain", *OTHERS)]
        lines.append(f"| {' | '.join(shown)} |")
    return lines


def backends(runs: Runs) -> list[str]:
    lines = ["| On epoll / on the default backend | Throughput | CPU per GB |", "|---|---|---|"]
    for part, cell in runs.by_cell:
        if any(RATE in run for run in runs.rounds(part, cell, "epoll").values()):
            rate, cpu = (middle(runs.ratios(part, cell, "ringmain", key, "epoll")) for key in (RATE, CPU))
            lines.append(f"| {part}, {cell} | {rate} | {cpu} |")
    return lines


def guarantees(runs: Runs) -> list[str]:
    """What more than at-least-once costs each broker and its client, round by round."""
    systems = ("ringmain", "kafka", "kafka-flush")
    head = [f"{name}: x rate | x processor time" for name in systems]
    lines = [f"| librdkafka, x {PLAIN} | {' | '.join(head)} |", f"|---|{'---|' * 2 * len(systems)}"]
    plain = runs.by_cell.get(("guarantees", PLAIN), {})
    for (part, cell), found in runs.by_cell.items():
        if part != "guarantees" or cell == PLAIN:
            continue
        shown = []
        for system in systems:
            rounds = found.get(system, {})
            pairs = [(rounds[at], run) for at, run in plain.get(system, {}).items() if at in rounds]
            for key in (RATE, CPU):
                shown.append(middle([run[key] / before[key] for run, before in pairs]))
        lines.append(f"| {cell} | {' | '.join(shown)} |")
    return lines


def starts(runs: Runs) -> list[str]:
    lines = ["| | start, s | idle, MB |", "|---|---|---|"]
    for system in ("ringmain", "kafka", "kafka-1g"):
        seconds = runs.values("start", "start", system, "start_seconds")
        idle = [held / 1e6 for held in runs.values("start", "start", system, MEMORY)]
        if seconds:
            lines.append(f"| {system} | {middle(seconds)} | {middle(idle)} |")
    return lines


def losses(runs: Runs) -> str:
    """Where Kafka as it ships is ahead."""
    lost = []
    for part, cell in runs.by_cell:
        if part not in ("consume", "clients", "guarantees"):
            continue
        for key, name, more_is_better in ((RATE, "throughput", True), (CPU, "processor time", False)):
            ratios = runs.ratios(part, cell, "kafka", key)
            if ratios and (statistics.median(ratios) < 1) == more_is_better:
                lost.append(f"{part} {cell}: {name} {middle(ratios)} times Kafka's")
    return "; ".join(lost) or "nothing of what was measured"


def heading(runs: Runs) -> str:
    machine, every = runs.environment, runs.all()
    rounds = {run["round"] for run in every}
    disturbed = [run for run in every if "steal_share" in run]
    noise = [
        middle([100 * run[key] for run in disturbed])
        for key in ("steal_share", "foreign_cpu_share")
    ]
    return (
        f"{machine['date'][:10]}, revision {machine['revision']} "
        f"on {machine.get('io_backend', 'io_uring')}, Apache Kafka {machine['kafka']}, "
        f"Linux {machine['kernel']}, {machine['cores']} cores of {machine['processor']}. "
        f"Records of 1 KiB. Medians (lowest to highest) of {len(rounds)} rounds. During a run the "
        f"hypervisor took {noise[0]} % of the machine, and other processes {noise[1]} %."
    )


def markdown(path: Path) -> str:
    runs = Runs.read(path, PARTS)
    if not runs.all():
        return "Failed: " + "; ".join(runs.failures) if runs.failures else ""
    found = [throughput(runs), guarantees(runs), starts(runs), backends(runs)]
    blocks = [[heading(runs)], *(table for table in found if len(table) > 2)]
    blocks.append([f"Where Kafka as it ships is ahead: {losses(runs)}."])
    if runs.failures:
        blocks.append(["Failed: " + "; ".join(runs.failures)])
    return "\n\n".join("\n".join(block) for block in blocks)
