"""The part highest-rate: the most records a second at which the ordinary application keeps its p99."""

import functools
import math
import os
from collections.abc import Callable

import application
from java_clients import JavaClients, Shape
from lineup import SYSTEMS, Lineup
from read_tables import HIGHEST_RATE, P99_MS_MAX, SATURATED_SHARE
from results import Run
from systems import System

FIRST_RATE = 5000
# A p99 needs about a thousand records.
RATE_MIN = 250
# A search ends when a rate that kept the limit and one that missed it are within this factor.
RESOLUTION = 1.1
STEP_MAX = 2
# A trial stops sending when it is this far behind, so that an overload drains before any client times out.
LAG_SECONDS_MAX = 1
CLIENT_WARM_UP_SECONDS = 10
# The default. A smaller one forces write-back sooner, which would lower the rate.
RINGMAIN_SETTINGS = {"ringmain.commit.log.bytes": 256 << 20}


def compare(lineup: Lineup) -> None:
    application.each_setup(lineup, functools.partial(compare_setup, lineup))


def compare_setup(lineup: Lineup, clients: JavaClients, replicas: int, cell: str) -> None:
    first_rate = (lineup.options.rates or [FIRST_RATE])[0]
    cells, variants = {cell: shape(first_rate)}, lineup.variants(SYSTEMS, [1])
    with application.prepared(
        lineup, HIGHEST_RATE, clients, variants, replicas, cells, RINGMAIN_SETTINGS
    ) as systems:
        found: dict[str, int] = {}
        for system in lineup.turns(systems):
            with lineup.attempt(HIGHEST_RATE, f"{cell}; {system.name}"):
                # Later rounds begin near the answer, and so need fewer trials.
                rate, step = (
                    (found[system.name], RESOLUTION) if system.name in found else (first_rate, STEP_MAX)
                )
                run = measure(lineup, clients, system, rate, step)
                found[system.name] = run["rate"]
                shown = f"{'under ' * run['is_upper_bound']}{run['rate']:,} records/s"
                lineup.record(HIGHEST_RATE, cell, system, run, shown)


def shape(rate: int) -> Shape:
    return Shape(application.PARTITIONS, application.CLIENTS, rate, is_spread=True)


def measure(lineup: Lineup, clients: JavaClients, system: System, first_rate: int, step: float) -> Run:
    """The trial at the highest rate, with what was saturated at the lowest rate that missed the limit."""
    trials: dict[int, Run] = {}

    def keeps_limit(rate: int) -> bool:
        run = trials[rate] = trial(clients, system, rate, lineup.options.seconds)
        p99 = run["latency_ms"]["p99"]
        cores = f"brokers' core {run['broker_core_share']:.0%}, clients' {run['client_core_share']:.0%}"
        lineup.say(f"    {rate:,} records/s: p99 {p99:.0f} ms{', overloaded' * run['is_cut_short']}; {cores}")
        return bool(p99 < P99_MS_MAX and not run["is_cut_short"])

    if not clients.load:
        # A failed trial has ended their JVM.
        trial(clients, system, first_rate, CLIENT_WARM_UP_SECONDS)
    kept, missed = search(keeps_limit, first_rate, step)
    return trials[kept or missed] | {
        "missed": trials[missed],
        "is_upper_bound": not kept,
        "is_lower_bound": bool(kept) and trials[missed]["client_core_share"] > SATURATED_SHARE,
        "trials": list(trials.values()),
    }


def trial(clients: JavaClients, system: System, rate: int, seconds: float) -> Run:
    """Leaves no work for the next trial: every record is consumed, and deferred writes are done."""
    with system.awake():
        run = clients.run(system, shape(rate), seconds, LAG_SECONDS_MAX)
        system.await_write_back()
    os.sync()
    return run


def search(keeps_limit: Callable[[int], bool], rate: int, step: float) -> tuple[int, int]:
    """Returns the highest rate that kept the limit, or 0, and the lowest that missed it.

    The steps grow until there is one of each. Then it bisects.
    """
    kept = missed = 0
    while True:
        kept, missed = (rate, missed) if keeps_limit(rate) else (kept, rate)
        if not missed:
            rate = max(math.floor(kept * step), kept + 1)
        elif missed <= max(kept * RESOLUTION, RATE_MIN):
            return kept, missed
        elif not kept:
            rate = max(math.ceil(missed / step), RATE_MIN)
        else:
            rate = round(math.sqrt(kept * missed))
        step = min(step * step, STEP_MAX)
