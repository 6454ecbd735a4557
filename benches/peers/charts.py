"""Draws the steady-state results as SVG: `charts.py RAW_FILE DIRECTORY`, in the venv that `run` installs.

Systems that fsync and systems that do not get separate panels with a common scale, if both
brokers ran both ways.
"""

import importlib
import sys
from pathlib import Path
from statistics import median
from typing import Any

import workloads
from results import NAMES, Cell, Results
from tables import RATE, short

# Imported by name, because the type checker runs without it.
matplotlib = importlib.import_module("matplotlib")
pyplot = importlib.import_module("matplotlib.pyplot")

PANELS = {
    "with fsync": ("ringmain", "kafka-flush", "floor-direct"),
    "without fsync": ("ringmain-relaxed", "kafka", "floor"),
}
# For a run without the systems that make durability equal.
DEFAULTS = {"default durability": ("ringmain", "kafka", "floor-direct")}
# On a transparent background, these have enough contrast against both white and near-black.
INK = "#777f89"
COLORS = ("#2b87d1", "#d9730d", INK)
SUSTAINED_BARS = {
    "ringmain": ("Ringmain (fsync)", COLORS[0]),
    "kafka": ("Kafka (no fsync)", COLORS[1]),
    "kafka-flush": ("Kafka with fsync", "#a8553a"),
    "disk": ("fio with fsync", "#a9b0b8"),
}
MARKERS = "os^"
STYLE = {
    "svg.fonttype": "none",
    "svg.hashsalt": "ringmain",
    "font.family": "sans-serif",
    "font.sans-serif": ["DejaVu Sans", "Helvetica", "Arial"],
    "font.size": 10,
    "axes.titlesize": 10,
    "axes.spines.top": False,
    "axes.spines.right": False,
    "axes.axisbelow": True,
    "legend.frameon": False,
    "grid.alpha": 0.25,
    "savefig.transparent": True,
} | dict.fromkeys(
    ("text.color", "axes.labelcolor", "axes.edgecolor", "xtick.color", "ytick.color", "grid.color"), INK
)


def panels_of(results: Results) -> dict[str, tuple[str, str, str]]:
    has_equal_durability = any(results.figure(cell, "kafka-flush", RATE) for cell in results.cells)
    return PANELS if has_equal_durability else DEFAULTS


def throughput(results: Results) -> Any:
    loads = workloads.BY_BATCH_SIZE
    counts = sorted({cell.cores for cell in results.cells if cell.name in [it.name for it in loads]})
    counts = [
        cores for cores in counts if any(Cell("produce", it.name, cores) in results.cells for it in loads)
    ]
    if not counts:
        return None
    panels = panels_of(results)
    size = (9, 0.6 + 2.6 * len(counts))
    figure, grid = pyplot.subplots(
        len(counts), len(panels), figsize=size, sharey=True, squeeze=False, layout="constrained"
    )
    is_marked = False
    for cores, row in zip(counts, grid, strict=True):
        for axes, (durability, systems) in zip(row, panels.items(), strict=True):
            for index, system in enumerate(systems[:2]):
                figures = (results.figure(Cell("produce", it.name, cores), system, RATE) for it in loads)
                found = {at + 0.42 * index - 0.21: it for at, it in enumerate(figures) if it}
                if found:
                    heights = [it.median for it in found.values()]
                    bars = axes.bar(list(found), heights, 0.4, color=COLORS[index], label=NAMES[system])
                    labels = [short(it.median) + "†" * it.is_disturbed for it in found.values()]
                    axes.bar_label(bars, labels, fontsize=8, padding=2)
                    is_marked |= any(it.is_disturbed for it in found.values())
            ticks = [it.label.replace(" per ", "\nper ").replace(" batches", "\nbatches") for it in loads]
            axes.set_xticks(range(len(loads)), ticks, fontsize=8)
            axes.set_title(f"{core_count(cores)}, {durability}")
            axes.margins(y=0.25)
            axes.grid(axis="y")
            add_legend(axes, loc="upper left")
        row[0].set_ylabel("MB/s")
    figure.suptitle("Produce throughput by batch size" + " († includes disturbed runs)" * is_marked)
    return figure


def latency(results: Results) -> Any:
    paced = [cell for cell in results.cells if cell.part == "latency"]
    if not paced:
        return None
    cores = min(cell.cores for cell in paced)
    cells = sorted((cell for cell in paced if cell.cores == cores), key=results.rate)
    panels = panels_of(results)
    size = (9, 0.6 + 2.6 * len(panels))
    figure, grid = pyplot.subplots(
        len(panels), 3, figsize=size, sharey=True, squeeze=False, layout="constrained"
    )
    is_marked = False
    for row, (durability, systems) in zip(grid, panels.items(), strict=True):
        for axes, point in zip(row, ("p50", "p99", "p99.9"), strict=True):
            key = f"latency_ms.{point.replace('.', '_')}"
            for system, color, marker in zip(systems, COLORS, MARKERS, strict=True):
                found = {at: it for at, cell in enumerate(cells) if (it := results.figure(cell, system, key))}
                if found:
                    heights = [it.median for it in found.values()]
                    axes.plot(list(found), heights, color=color, marker=marker, label=NAMES[system])
                for at, it in found.items():
                    if mark := "†" * it.is_disturbed + "*" * results.fell_behind(cells[at], system):
                        axes.annotate(mark, (at, it.median), (5, 3), textcoords="offset points", color=color)
                        is_marked = True
            axes.set_yscale("log")
            axes.yaxis.set_major_formatter("{x:,g}")
            axes.minorticks_off()
            axes.set_xticks(range(len(cells)), [f"{results.rate(cell):,}" for cell in cells])
            axes.set_title(f"{point}, {durability}")
            axes.margins(x=0.1, y=0.15)
            axes.grid(axis="y")
        add_legend(row[-1], loc="center left", bbox_to_anchor=(1, 0.5))
        row[0].set_ylabel("ms")
    figure.supxlabel(
        "Records per second" + " († includes disturbed runs, * fell behind)" * is_marked, fontsize=10
    )
    figure.suptitle(f"Produce latency by rate, {core_count(cores).lower()}")
    return figure


def sustained(results: Results) -> Any:
    cells = [cell for cell in results.cells if cell.part == "sustained"]
    if not cells:
        return None
    figure, axes = pyplot.subplots(figsize=(9, 3.2), layout="constrained")
    for index, (system, (name, color)) in enumerate(SUSTAINED_BARS.items()):
        rates = ([run[RATE] for run in results.runs(cell, system).values()] for cell in cells)
        if found := {at + 0.21 * (index - 1.5): it for at, it in enumerate(rates) if it}:
            heights = [median(it) for it in found.values()]
            ranges = [[abs(end(it) - median(it)) for it in found.values()] for end in (min, max)]
            bars = axes.bar(list(found), heights, 0.2, yerr=ranges, ecolor=INK, color=color, label=name)
            axes.bar_label(bars, [short(it) for it in heights], fontsize=8, padding=2)
    axes.set_xticks(range(len(cells)), [cell.name.rpartition(", ")[0] for cell in cells])
    axes.set_ylabel("MB/s")
    axes.margins(y=0.3)
    axes.grid(axis="y")
    add_legend(axes, loc="upper left", ncols=len(SUSTAINED_BARS))
    figure.suptitle(f"Sustained writes with retention, {core_count(cells[0].cores).lower()}")
    return figure


def core_count(cores: int) -> str:
    return "One core" if cores == 1 else "Two cores"


def add_legend(axes: Any, **place: Any) -> None:
    if axes.get_legend_handles_labels()[0]:
        axes.legend(fontsize=9, **place)


def main(raw: Path, directory: Path) -> None:
    matplotlib.use("svg")
    matplotlib.rcParams.update(STYLE)
    results = Results(raw)
    for name, draw in (("throughput", throughput), ("latency", latency), ("sustained", sustained)):
        if figure := draw(results):
            directory.mkdir(parents=True, exist_ok=True)
            path = directory / f"{name}.svg"
            figure.savefig(path, metadata={"Date": None, "Creator": None})
            print(f"chart: {path}", file=sys.stderr)


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
