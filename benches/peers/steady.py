"""Carries out a plan: warms up, alternates between the systems, and keeps to the time limit."""

import contextlib
import functools
import json
import math
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path
from types import FrameType

import device
import jvm
import workloads
from measuring import Server, is_quiet, progress
from plan import FIRST_WARM_UP, Plan, Step
from producers import FREE_BYTES_MIN, Producers, Run, with_disk_writes, without_compiler
from systems import Kafka, System, Tools
from testbed import Testbed
from workloads import Workload

# Of a time limit, for deleting the data and drawing the charts.
CLOSING_SECONDS = 40
# Later steps may take longer than estimated, and losing a round is better than losing a load.
RESERVE_MARGIN = 1.2


class TimeIsUp(BaseException):
    """Not an Exception, so that it passes the handlers that go on after a failed run."""


class SteadyState:
    def __init__(self, plan: Plan, tools: Tools, directory: Path, started: float):
        self.plan, self.options, self.tools, self.directory = plan, plan.options, tools, directory
        self.started = started
        limit = self.options.time_limit
        self.deadline = started + limit - CLOSING_SECONDS if limit else math.inf
        self.session = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime())
        self.warm: set[Server] = set()
        self.has_gaps = False
        self.testbed = Testbed(tools, self.options.baseline, directory)
        self.producers = Producers(self.options.load_core)

    def run(self) -> None:
        steps, rounds = self.plan.steps, max(self.options.repeats, self.options.two_core_repeats)
        whole, least = (clock(self.plan.seconds(steps, it, False) + CLOSING_SECONDS) for it in (rounds, 1))
        limit = f"; limit {clock(self.options.time_limit)}" if self.options.time_limit else ""
        progress(f"{len(steps)} steps, estimated at {whole}, or {least} with one round of each{limit}")
        with contextlib.closing(self.testbed):
            for index, step in enumerate(steps):
                self.take_in_time(step, steps[index + 1 :])
        self.say("done")

    def take_in_time(self, step: Step, later: list[Step]) -> None:
        if time.monotonic() + self.plan.seconds([step], 1, bool(self.warm)) > self.deadline:
            self.record_gap(step, ", ".join(step.systems), "skipped at the time limit")
            return
        try:
            with alarm_at(self.deadline), self.attempt(step, ", ".join(step.systems)):
                self.take(step, RESERVE_MARGIN * self.plan.seconds(later, 1, True))
        except TimeIsUp:
            self.record_gap(step, ", ".join(step.systems), "interrupted at the time limit")

    def take(self, step: Step, reserved: float) -> None:
        """Runs further rounds only while `reserved` seconds remain for one round of each later step."""
        self.say(f"{step.part} on {step.cores} core(s): {step.name}")
        both = f"{self.options.broker_core},{self.options.load_core}"
        self.testbed.use_cores(self.options.broker_core if step.cores == 1 else both)
        self.testbed.use_ringmain_settings(step.ringmain_settings)
        self.producers = Producers(self.options.load_core if step.cores == 1 else both)
        # Deleting files may pause the disk, so only long runs have it between them: each needs the space.
        if self.testbed.topics and (
            step.is_long or step.fill or self.testbed.free_bytes() < step.bytes_max + 2 * FREE_BYTES_MIN
        ):
            self.clear(step)
        ready = []
        for name in sorted(step.systems, key=lambda it: it != "kafka"):
            with self.attempt(step, name):
                ready.append(self.prepare(step, name))
        if step.is_long:
            self.clear(step)
        ready.sort(key=lambda it: step.systems.index(it.name))
        for number in range(1, step.rounds + 1):
            began = time.monotonic()
            for system in ready if number % 2 else reversed(ready):
                with self.attempt(step, system.name):
                    self.record(step, system.name, number, self.measure(step, system))
                if step.is_long:
                    self.clear(step)
            if step.disk_seconds:
                with self.attempt(step, "disk"):
                    limit = device.write_limit(self.directory, step.disk_seconds)
                    self.record(step, "disk", number, limit)
            now = time.monotonic()
            if number < step.rounds and now + (now - began) + reserved > self.deadline:
                self.say(f"  only {number} of {step.rounds} rounds, to keep to the time limit")
                return

    def clear(self, step: Step) -> None:
        with self.attempt(step, "cleanup"):
            self.testbed.clear()

    def prepare(self, step: Step, name: str) -> System:
        """Writes to the step's topic with the step's load."""
        system = self.testbed.system(name)
        with system.awake():
            if isinstance(system.server, Kafka) and system.server not in self.warm:
                self.warm.add(system.server)
                self.warm_new_jvm(step, system)
            topic = self.testbed.topic(system, step.partitions, step.topic_settings)
            if name == "kafka" or (name == "kafka-flush" and "kafka" not in step.systems):
                self.warm_jvm(step, system, topic, step.warm_up, self.options.warm_up)
            else:
                self.producers.warm(system, topic, step.warm_up, self.options.seconds / 2)
            if step.fill:
                step.fill(self.producers, self.testbed, system, topic)
            if name == "kafka":
                with jvm.compiler_first(system.server.pid, os.sched_getaffinity(0)):
                    for _ in range(step.rehearsals):
                        step.measure(self.producers, system, topic)
            os.sync()
        return system

    def warm_new_jvm(self, step: Step, system: System) -> None:
        topic = self.testbed.topic(system, workloads.SINGLE.partitions)
        # The JVM discards compiled code that meets a branch it has never seen taken.
        for load in (workloads.TYPICAL, workloads.LARGE, workloads.ZSTD):
            self.producers.warm(system, topic, load, self.options.seconds / 2)
        # Single records make the most calls, so they get the request path compiled soonest.
        self.warm_jvm(step, system, topic, workloads.SINGLE, FIRST_WARM_UP * self.options.warm_up)

    def warm_jvm(self, step: Step, system: System, topic: str, load: Workload, seconds_max: float) -> None:
        # Several runs fit, with the time that starting the client takes.
        seconds = min(seconds_max / 7, 4)
        shares = []

        def run() -> tuple[float, float]:
            found = without_compiler(system, lambda: self.producers.warm(system, topic, load, seconds))
            shares.append(found["compiler_share"])
            return found["cpu_seconds_per_gigabyte"], found["compiler_share"]

        with jvm.compiler_first(system.server.pid, os.sched_getaffinity(0)):
            costs, has_settled = jvm.warm_up(run, seconds_max)
        shown = " ".join(f"{cost:.1f}" for cost in costs)
        self.say(f"  warm-up, CPU-s/GB: {shown}; JIT {shares[-1]:.0%}{'' if has_settled else '; at the cap'}")
        warm_up = {"load": load.name, "costs": costs, "compiler_shares": shares, "settled": has_settled}
        self.write(step, system.name, {"warm_up": warm_up})

    def measure(self, step: Step, system: System) -> Run:
        with system.awake():
            topic = self.testbed.topic(system, step.partitions, step.topic_settings)
            run = functools.partial(step.measure, self.producers, system, topic)
            return with_disk_writes(system, lambda: without_compiler(system, run))

    @contextlib.contextmanager
    def attempt(self, step: Step, name: str) -> Iterator[None]:
        """One failure, of whatever kind, must not cost the rest of a long benchmark."""
        try:
            yield
        except Exception as error:
            self.record_gap(step, name, " ".join(str(error).split())[-300:] or repr(error))

    def record(self, step: Step, name: str, number: int, run: Run) -> None:
        run |= {"round": f"{self.session} #{number}", "disturbed": not is_quiet(run)}
        self.write(step, name, run)
        shown = f"{run['megabytes_per_second']:.0f} MB/s"
        if "latency_ms" in run:
            shown += (
                f", {run['cpu_seconds_per_gigabyte']:.2f} CPU-s/GB, p99 {run['latency_ms']['p99']:.1f} ms"
            )
        self.say(f"  {name}: {shown}{', disturbed' if run['disturbed'] else ''}")

    def record_gap(self, step: Step, name: str, reason: str) -> None:
        self.has_gaps = True
        self.say(f"  NOT MEASURED: {step.name}, {name}: {reason}")
        self.write(step, name, {"failed": reason})

    def write(self, step: Step, name: str, line: Run) -> None:
        where = {"part": step.part, "cell": step.name, "cores": step.cores, "system": name}
        with open(self.options.json, "a", encoding="utf-8") as file:
            file.write(json.dumps(where | line) + "\n")

    def say(self, text: str) -> None:
        progress(f"{clock(time.monotonic() - self.started)} {text}")


@contextlib.contextmanager
def alarm_at(deadline: float) -> Iterator[None]:
    def ring(_signal: int, _frame: FrameType | None) -> None:
        raise TimeIsUp

    if deadline < math.inf:
        signal.signal(signal.SIGALRM, ring)
        signal.setitimer(signal.ITIMER_REAL, max(deadline - time.monotonic(), 0.001))
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)


def clock(seconds: float) -> str:
    return f"{int(seconds) // 60}:{int(seconds) % 60:02}"
