"""The steady-state runs of a raw file, reduced to medians and to ratios within rounds."""

import json
import statistics
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

Run = dict[str, Any]

NAMES = {
    "ringmain": "Ringmain",
    "kafka-flush": "Kafka flushed",
    "floor-direct": "Floor flushed",
    "ringmain-relaxed": "Ringmain relaxed",
    "kafka": "Kafka",
    "floor": "Floor",
    "baseline": "Baseline",
    "epoll": "Ringmain on epoll",
}
# Below this share of a fixed rate, the latency is that of a growing queue.
KEPT_RATE_SHARE = 0.9


class Cell(NamedTuple):
    part: str
    name: str
    cores: int


@dataclass(frozen=True)
class Figure:
    values: list[float]
    is_disturbed: bool

    @property
    def median(self) -> float:
        return statistics.median(self.values)

    @staticmethod
    def of(samples: list[tuple[float, bool]]) -> "Figure | None":
        """Leaves out disturbed samples if two others remain, and is marked as disturbed otherwise."""
        quiet = [value for value, is_disturbed in samples if not is_disturbed]
        if len(quiet) >= 2:
            return Figure(quiet, False)
        return Figure([value for value, _ in samples], len(quiet) < len(samples)) if samples else None


class Results:
    def __init__(self, path: Path):
        self.environment: Run = {}
        self.cells: dict[Cell, dict[str, dict[str, Run]]] = {}
        self.warm_ups: list[Run] = []
        self.gaps: list[Run] = []
        for line in path.read_text(encoding="utf-8").splitlines():
            run = json.loads(line)
            if "environment" in run:
                self.environment = run["environment"]
            elif "cores" not in run:
                continue
            elif "failed" in run:
                self.gaps.append(run)
            elif "warm_up" in run:
                self.warm_ups.append(run["warm_up"])
            else:
                systems = self.cells.setdefault(Cell(run["part"], run["cell"], run["cores"]), {})
                systems.setdefault(run["system"], {})[run["round"]] = run

    def runs(self, cell: Cell, system: str) -> dict[str, Run]:
        return self.cells.get(cell, {}).get(system, {})

    def all(self, *systems: str) -> list[Run]:
        found = (self.runs(cell, it) for cell, present in self.cells.items() for it in systems or present)
        return [run for rounds in found for run in rounds.values()]

    def rate(self, cell: Cell) -> int:
        """Records per second of a paced load, or 0."""
        return max(int(run.get("rate", 0)) for rounds in self.cells[cell].values() for run in rounds.values())

    def fell_behind(self, cell: Cell, system: str) -> bool:
        achieved = self.figure(cell, system, "records_per_second")
        return achieved is not None and achieved.median < KEPT_RATE_SHARE * self.rate(cell)

    def figure(self, cell: Cell, system: str, key: str) -> Figure | None:
        found = ((value(run, key), run["disturbed"]) for run in self.runs(cell, system).values())
        return Figure.of([(it, is_disturbed) for it, is_disturbed in found if it is not None])

    def ratio(self, cell: Cell, system: str, other: str, key: str) -> Figure | None:
        ours, theirs = self.runs(cell, system), self.runs(cell, other)
        samples = []
        for at in filter(theirs.__contains__, ours):
            above, below = value(ours[at], key), value(theirs[at], key)
            if above is not None and below:
                samples.append((above / below, ours[at]["disturbed"] or theirs[at]["disturbed"]))
        return Figure.of(samples)


def value(run: Run, key: str) -> float | None:
    """`latency_ms.p99` is a key within a key."""
    outer, _, inner = key.partition(".")
    found = run.get(outer, {}).get(inner) if inner else run.get(outer)
    return None if found is None else float(found)
