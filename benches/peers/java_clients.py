"""One measured run of `Application.java`: what each record cost the brokers."""

import argparse
import contextlib
import dataclasses
import json
import os
import signal
import statistics
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import jvm
from measuring import TICKS_PER_SECOND, Driven, Machine, Server, io_backend
from results import Run
from systems import System, Tools
from tls import Tls

TOPIC = "application"
COUNTERS = {"fsyncs": "flushes_total", "messages": "cross_core_messages_total"}
JVM = ("-Xms2g", "-Xmx2g", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error")


@dataclasses.dataclass(frozen=True)
class Shape:
    """`clients` producers send `rate` records a second in all, and as many consumers divide `partitions`."""

    partitions: int
    clients: int
    rate: int
    # Otherwise all records go to partition 0.
    is_spread: bool


@contextlib.contextmanager
def topic_settings(system: System) -> Iterator[None]:
    """Kafka with and without fsync share a topic, since idle partitions add to each follower's fetch."""
    alter = ("topic", "alter", TOPIC, "--timeout", "120")
    with contextlib.ExitStack() as stack:
        for setting in system.topic_settings:
            stack.callback(system.ringmain, *alter, "--unset", setting.partition("=")[0])
            system.ringmain(*alter, "--config", setting)
        yield


class JavaClients:
    """One JVM for all runs, so that it stays warm. Only a failed run replaces it."""

    def __init__(self, options: argparse.Namespace, tools: Tools, tls: Tls | None):
        self.lead_in, self.tls = options.lead_in, tls
        # The optimizing compiler competes with the clients for their core, but only it uses AES instructions.
        compiler = () if tls else ("-XX:TieredStopAtLevel=1",)
        self.command = ["taskset", "-c", options.load_core]
        self.command += tools.java_program("Application.java", *JVM, *compiler)
        self.command += [str(tls.client_file)] if tls else []
        self.load: Driven | None = None

    def run(
        self,
        system: System,
        shape: Shape,
        seconds: float,
        lag_seconds_max: float | None = None,
        lead_in: float | None = None,
    ) -> Run:
        """A run that falls `lag_seconds_max` behind its schedule stops sending, and `is_cut_short`."""
        limit = f" {lag_seconds_max}" if lag_seconds_max else ""
        self.load = self.load or Driven(self.command)
        try:
            words = (system.server.address, TOPIC, *dataclasses.astuple(shape))
            with topic_settings(system):
                self.load.answer(f"open {' '.join(map(str, words))}\n")
                self.load.answer(f"send {lead_in or self.lead_in}{limit}\n")
                run = measure(self.load, system, f"send {seconds}{limit}\n")
                self.load.answer("close\n")
        except BaseException:
            self.close()
            raise
        return run | dataclasses.asdict(shape)

    def close(self) -> None:
        if self.load:
            self.load.stop(signal.SIGKILL)
            self.load = None


def measure(load: Driven, system: System, command: str) -> Run:
    # A scrape costs CPU time and wakeups, so it stays outside their readings.
    before = scraped(system) | process_counters(load, system)
    machine = Machine.read()
    sides = {"broker": system.server, "client": load}
    idle = {side: idle_seconds(it) for side, it in sides.items()}
    run: Run = {"began_at": time.monotonic()}
    run |= json.loads(load.answer(command))
    for side, it in sides.items():
        run[f"{side}_core_share"] = max(1 - (idle_seconds(it) - idle[side]) / run["seconds"], 0)
    machine_after = Machine.read()
    after = process_counters(load, system) | scraped(system)
    used = {name: it - before[name] for name, it in after.items()}
    brokers, clients, compiler = used.pop("brokers"), used.pop("clients"), used.pop("compiler")
    # It is counted in ticks, and a compiler thread that ends takes its time with it.
    compiler = min(max(compiler, 0), brokers)
    used |= {"cpu_us": 1e6 * (brokers - compiler), "fetches": run.pop("fetches")}
    run |= {f"{name}_per_record": it / run["records"] for name, it in used.items()}
    run |= {"broker_share": brokers / run["seconds"], "client_share": clients / run["seconds"]}
    run["compiler_share"] = compiler / brokers
    return run | machine_after.noise_since(machine, brokers + clients)


def idle_seconds(process: Server) -> float:
    """The mean of the process's cores. The kernel or a JIT compiler can fill what the process leaves."""
    cores = {f"cpu{it}" for it in os.sched_getaffinity(process.pid)}
    lines = map(str.split, Path("/proc/stat").read_text(encoding="ascii").splitlines())
    return statistics.fmean(int(it[4]) + int(it[5]) for it in lines if it[0] in cores) / TICKS_PER_SECOND


def scraped(system: System) -> dict[str, float]:
    """Those of `COUNTERS` that the system has."""
    sums: dict[str, float] = defaultdict(float)
    for server in system.servers():
        metrics = server.metrics()
        for name, metric in COUNTERS.items():
            if metric in metrics:
                sums[name] += sum(metrics[metric])
    return sums


def process_counters(load: Driven, system: System) -> dict[str, float]:
    servers = system.servers()
    found = {"brokers": sum(it.cpu_seconds() for it in servers), "clients": load.cpu_seconds()}
    if system.name.startswith("kafka"):
        return found | {"compiler": sum(jvm.compiler_seconds(it.pid) for it in servers)}
    if system.name.startswith("epoll") or io_backend(system.tools.ringmain) == "epoll":
        return found | {"compiler": 0}
    # Files and sockets are written through io_uring, which leaves the writes to the cores' eventfds.
    return found | {"compiler": 0, "wakeups": sum(it.io_counter("syscw") for it in servers)}
