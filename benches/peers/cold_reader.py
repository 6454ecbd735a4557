"""One consumer that reads a topic from its beginning, one fetch at a time."""

import os
import subprocess
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from loads import Load
from measuring import Machine
from results import Run
from systems import System


@dataclass(frozen=True)
class ColdReader:
    load: Load
    system: System
    topic: str
    fetch_mib: int

    def read(self, *limits: str) -> Run:
        shape = ("--fetch-bytes", f"{self.fetch_mib}MiB", "--in-flight", "1")
        return self.load.bench(self.system, "consume", self.topic, *shape, *limits)

    def beside(self, produce: Callable[[], Run], seconds: float) -> Run:
        """The run of `produce`, which takes `seconds`, with what the consumer got meanwhile."""
        server = self.system.server
        started, before, spent = time.monotonic(), Machine.read(), server.cpu_seconds()
        with ThreadPoolExecutor(1) as pool:
            reader = pool.submit(self.read_until, started + seconds)
            run = produce()
        consumed, after = reader.result(), Machine.read()
        run |= after.noise_since(before, after.children - before.children + server.cpu_seconds() - spent)
        rate = consumed / 1e6 / (time.monotonic() - started)
        return run | {"consumed_bytes": consumed, "consumed_megabytes_per_second": rate}

    def read_until(self, deadline: float) -> int:
        """Gives its thread idle priority on the load's core, to delay the producer only in the broker."""
        subprocess.check_output(["taskset", "-cp", self.load.core, str(threading.get_native_id())])
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
        consumed = 0
        while (left := deadline - time.monotonic()) > 0.01:
            consumed += self.read("--loops", "1", "--seconds", f"{left:.3f}")["bytes"]
            self.system.drop_clean_pages(self.topic)
        return consumed
