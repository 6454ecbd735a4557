"""Systems by shards, replicas and protocol that take turns, for the parts that measure consumers."""

import contextlib
import dataclasses
import json
import os
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import TypeVar

import jvm
from clients import Python
from clusters import SUSPENDABLE, ClusterSystem, KafkaCluster, RingmainCluster
from measuring import Broker, progress
from plan import Plan
from results import Run
from steady import clock
from systems import KAFKA_JVM, Kafka, System, Tools
from tls import Tls

SYSTEMS = ("kafka", "ringmain", "baseline")
# With the default, the shards of all clusters together would preallocate over 60 GiB.
COMMIT_LOG_BYTES = 32 << 20
# The default. Kafka polls for deleted logs at this interval.
SETTINGS = {"log.segment.delete.delay.ms": 60_000}
# On a volume, Kafka has to delete the topic of each run before the next.
PROMPT_DELETION = {"log.segment.delete.delay.ms": 1000, "log.initial.task.delay.ms": 1000}

Turn = TypeVar("Turn")


@dataclasses.dataclass(frozen=True)
class Variant:
    system: str
    shards: int = 0

    @property
    def name(self) -> str:
        return f"{self.system}, {counted(self.shards, 'shard')}" if self.shards else self.system


def counted(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'s' if count > 1 else ''}"


class Lineup:
    def __init__(self, plan: Plan, tools: Tools, directory: Path):
        self.plan, self.options, self.tools, self.directory = plan, plan.options, tools, directory
        self.started = time.monotonic()
        self.session = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime())
        self.round = ""
        self.warm_ups: dict[int, Run] = {}
        self.has_gaps = False

    def variants(self, systems: tuple[str, ...], shards: list[int]) -> list[Variant]:
        """The arguments are a part's defaults. Kafka is first, so that its warm-up is also the clients'."""
        chosen = self.plan.systems(*systems)
        names = ("epoll", *SYSTEMS[1:])
        ours = [Variant(it, count) for count in self.options.shards or shards for it in names]
        return [it for it in (Variant("kafka"), *ours) if it.system in chosen]

    @contextlib.contextmanager
    def running(
        self,
        variant: Variant,
        replicas: int = 1,
        tls: Tls | None = None,
        ringmain_settings: Mapping[str, int] | None = None,
        volume: Path | None = None,
    ) -> Iterator[System]:
        """A new system, which is suspended from the end of its first `awake`.

        With `volume`, a single node has its data there, and Ringmain a commit log of the default size.
        """
        self.say(f"starting {variant.name}")
        cores, is_kafka = self.options.broker_core, variant.system == "kafka"
        binary = self.options.baseline if variant.system == "baseline" else self.tools.ringmain
        client = tls.client_options if tls else ()
        settings: dict[str, object] = {**SETTINGS}
        if not is_kafka:
            settings["ringmain.shards"] = variant.shards
            settings |= {} if volume else {"ringmain.commit.log.bytes": COMMIT_LOG_BYTES}
            settings |= ringmain_settings or {}
        if variant.system == "epoll":
            settings["ringmain.io.backend"] = "epoll"
        with contextlib.ExitStack() as stack:
            # Freeing the files may pause the disk, which is not to fall into the next run.
            stack.callback(os.sync)
            home = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=self.directory)))
            if replicas > 1:
                with contextlib.redirect_stdout(sys.stderr):
                    sys.path.append(Python(str(self.tools.target.parent)).packages)
                kind = KafkaCluster if is_kafka else RingmainCluster
                tools = dataclasses.replace(self.tools, ringmain=binary)
                cluster = kind(tools, home, cores, settings | SUSPENDABLE, tls)
                stack.callback(cluster.close)
                yield ClusterSystem(
                    variant.name, cluster.servers()[0], self.tools, (), client, cluster=cluster
                )
                return
            settings |= tls.single_node_settings() if tls else {}
            if volume:
                settings["log.dirs"] = str(volume / "data")
                settings |= {"metadata.log.dir": home / "metadata", **PROMPT_DELETION} if is_kafka else {}
            server: Kafka | Broker
            if is_kafka:
                settings["inter.broker.listener.name"] = "PLAINTEXT"
                server = Kafka(self.tools, cores, KAFKA_JVM, settings)
                stack.callback(server.close)
            else:
                quoted = {key: json.dumps(it) for key, it in settings.items()}
                server = Broker(binary, home / "data", cores, quoted)
                stack.callback(server.stop, signal.SIGKILL)
            if volume:
                server.directory = volume / "data"
            yield System(variant.name, server, self.tools, (), client)

    def warm_jvm(self, system: System, measure: Callable[[], Run], cost: str) -> None:
        """Repeats `measure` until its figure `cost` has settled."""

        def run() -> tuple[float, float]:
            found = measure()
            self.say(f"  warm-up: {cost} {found[cost]:.2f}, JIT {found['compiler_share']:.0%}")
            return found[cost], found["compiler_share"]

        with contextlib.ExitStack() as stack:
            for server in system.servers():
                stack.enter_context(jvm.compiler_first(server.pid, os.sched_getaffinity(0)))
            costs, has_settled = jvm.warm_up(run, self.options.jvm_warm_up)
        self.warm_ups[system.server.pid] = {"warm_up_costs": costs, "is_warm": has_settled}

    def turns(self, each: list[Turn]) -> Iterator[Turn]:
        """All of them in each round, in alternating order."""
        for number in range(1, self.options.repeats + 1):
            self.round = f"{self.session} #{number}"
            yield from each if number % 2 else reversed(each)

    @contextlib.contextmanager
    def attempt(self, part: str, what: str) -> Iterator[None]:
        """A failure is reported with the tables, and the other measurements go on."""
        try:
            yield
        except Exception as error:
            self.has_gaps = True
            reason = " ".join(str(error).split())[-300:] or repr(error)
            self.say(f"  NOT MEASURED: {what}: {reason}")
            self.write({"part": part, "cell": what, "failed": reason})

    def record(self, part: str, cell: str, system: System | str, run: Run, shown: str) -> None:
        if isinstance(system, System):
            run, system = run | self.warm_ups.get(system.server.pid, {}), system.name
        self.say(f"  {cell}; {system}: {shown}")
        self.write({"round": self.round, "part": part, "cell": cell, "system": system} | run)

    def write(self, line: Run) -> None:
        with open(self.options.json, "a", encoding="utf-8") as file:
            file.write(json.dumps(line) + "\n")

    def say(self, text: str) -> None:
        progress(f"{clock(time.monotonic() - self.started)} {text}")
