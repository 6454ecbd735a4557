"""The parts application and session: Java producers at a fixed rate, with consumers at the tail."""

import contextlib
import dataclasses
import os
import tempfile
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from java_clients import TOPIC, JavaClients, Shape
from lineup import SYSTEMS, Lineup, Variant, counted
from read_tables import APPLICATION, RECORD_CPU, SESSION, session_cell
from systems import System
from testbed import TOPIC_SETTINGS
from tls import Tls

PARTITIONS = 96
CLIENTS = 4
RATES = [500, 5000]
# Low enough for a fetch per record. A consumer that falls behind would make a large session look cheap.
SESSION_RATES = [50]
WARM_UP_RUN_SECONDS_MAX = 15
# A node with several shards has settled on its cores by then.
PACKING_SECONDS = 45


def ordinary(lineup: Lineup) -> None:
    options = lineup.options
    variants = lineup.variants(SYSTEMS, [1, 8] if options.is_release else [1, 8, 32])
    shapes = [Shape(PARTITIONS, CLIENTS, rate, is_spread=True) for rate in options.rates or RATES]

    def measure(clients: JavaClients, replicas: int, setup: str) -> None:
        cells = {f"{it.rate:,} records/s, {setup}": it for it in shapes}
        compare(lineup, APPLICATION, clients, variants, replicas, cells)

    each_setup(lineup, measure)


def each_setup(lineup: Lineup, measure: Callable[[JavaClients, int, str], None]) -> None:
    """Calls `measure` for each protocol and number of replicas, with the name of that setup."""
    options = lineup.options
    for protocol in dict.fromkeys(options.protocols):
        tls = Tls(Path(tempfile.mkdtemp(dir=lineup.directory))) if protocol == "tls" else None
        with contextlib.closing(JavaClients(options, lineup.tools, tls)) as clients:
            for replicas in options.replicas:
                measure(clients, replicas, f"{counted(replicas, 'replica')}, {'TLS' if tls else 'plain'}")


def session(lineup: Lineup) -> None:
    """All sessions are on one topic, so that they differ in nothing but their size."""
    options = lineup.options
    cells = {
        session_cell(rate, partitions): Shape(partitions, 1, rate, is_spread=False)
        for rate in options.rates or SESSION_RATES
        for partitions in options.session_partitions
    }
    with contextlib.closing(JavaClients(options, lineup.tools, None)) as clients:
        compare(lineup, SESSION, clients, lineup.variants(("ringmain", "baseline"), [1, 8]), 1, cells)


def compare(
    lineup: Lineup,
    part: str,
    clients: JavaClients,
    variants: list[Variant],
    replicas: int,
    cells: dict[str, Shape],
) -> None:
    with prepared(lineup, part, clients, variants, replicas, cells) as systems:
        for cell, shape in cells.items():
            for system in lineup.turns(systems):
                with lineup.attempt(part, f"{cell}; {system.name}"), system.awake():
                    run = clients.run(system, shape, lineup.options.seconds)
                    shown = f"{run[RECORD_CPU]:.0f} µs a record, p99 {run['latency_ms']['p99']:.0f} ms"
                    lineup.record(part, cell, system, run, shown)
                # Kafka's dirty pages are not to be written during the next run.
                os.sync()


@contextlib.contextmanager
def prepared(
    lineup: Lineup,
    part: str,
    clients: JavaClients,
    variants: list[Variant],
    replicas: int,
    cells: dict[str, Shape],
    ringmain_settings: Mapping[str, int] | None = None,
) -> Iterator[list[System]]:
    """The systems that could be started and warmed up."""
    with contextlib.ExitStack() as stack:
        systems = []
        for variant in variants:
            with lineup.attempt(part, f"{next(iter(cells))}; preparing {variant.name}"):
                running = lineup.running(variant, replicas, clients.tls, ringmain_settings)
                systems += prepare(lineup, clients, stack.enter_context(running), list(cells.values()))
        yield systems


def prepare(lineup: Lineup, clients: JavaClients, system: System, shapes: list[Shape]) -> list[System]:
    """Returns the systems that this server stands for."""
    systems = [system]
    if system.name == "kafka" and "kafka-flush" in lineup.options.systems:
        settings = TOPIC_SETTINGS["kafka-flush"]
        systems.append(dataclasses.replace(system, name="kafka-flush", topic_settings=settings))
    heaviest = max(shapes, key=lambda it: (it.partitions, it.rate))
    with system.awake():
        system.create_topic(TOPIC, heaviest.partitions)
        system.write_to_each_partition(TOPIC, heaviest.partitions if heaviest.is_spread else 1)
        if system.name == "kafka":
            seconds = min(lineup.options.jvm_warm_up / 7, WARM_UP_RUN_SECONDS_MAX)
            # The JVM discards compiled code that meets a branch it has never seen taken.
            for shape in set(shapes) - {heaviest}:
                clients.run(system, shape, seconds)
            for it in systems[1:]:
                # At a low rate: a cold cluster that fsyncs could fall behind until its clients time out.
                with lineup.attempt(APPLICATION, f"warming up {it.name}"):
                    clients.run(it, dataclasses.replace(heaviest, rate=min(RATES)), seconds)
            lineup.warm_jvm(system, lambda: clients.run(system, heaviest, seconds), RECORD_CPU)
        else:
            has_shards = system.name.endswith(" shards")
            clients.run(system, heaviest, PACKING_SECONDS if has_shards else lineup.options.lead_in)
    os.sync()
    return systems
