"""The running systems of the steady-state comparison, and the topics that its loads share."""

import contextlib
import dataclasses
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path

from measuring import Broker, Failed, progress
from systems import EPOLL, KAFKA_JVM, Floor, Kafka, System, Tools

SETTINGS = {
    "log.retention.check.interval.ms": 2000,
    # Kafka polls for deleted logs at this interval, so 0 would cost it CPU time.
    "log.segment.delete.delay.ms": 1000,
}
TOPIC_SETTINGS = {
    "ringmain-relaxed": (f"flush.messages={2**63 - 1}",),
    "kafka-flush": ("flush.messages=1",),
}
TOPIC_PREFIX = "steady"
DELETE_SECONDS_MAX = 180

Process = Broker | Kafka | Floor


class Testbed:
    """Starts a system when it is first used, or has died. Systems are stopped unless `awake`."""

    def __init__(self, tools: Tools, baseline: Path | None, directory: Path):
        self.tools, self.baseline = tools, baseline
        self.directory = Path(tempfile.mkdtemp(dir=directory))
        self.cores = ""
        self.ringmain_settings: Mapping[str, int] = {}
        self.servers: dict[str, Process] = {}
        self.topics: dict[Process, list[str]] = {}

    def use_cores(self, cores: str) -> None:
        """Ringmain starts anew, with a shard per core. Kafka only moves, so that its JVM stays warm."""
        if cores == self.cores:
            return
        self.cores = cores
        for name, server in list(self.servers.items()):
            if isinstance(server, Broker) or server.process.poll() is not None:
                self.remove(name)
            else:
                subprocess.run(["taskset", "-acp", cores, str(server.pid)], check=True, capture_output=True)

    def use_ringmain_settings(self, settings: Mapping[str, int]) -> None:
        """Ringmain starts anew if they differ."""
        if settings != self.ringmain_settings:
            self.ringmain_settings = settings
            for name in [name for name, it in self.servers.items() if isinstance(it, Broker)]:
                self.remove(name)

    def system(self, name: str) -> System:
        # Both kinds of Kafka topic share one JVM, which needs warming only once.
        process = "kafka" if name == "kafka-flush" else name
        if process in self.servers and self.servers[process].process.poll() is not None:
            progress(f"  {process} has ended by itself; starting it again")
            self.remove(process)
        if process not in self.servers:
            self.servers[process] = self.start(process)
            self.servers[process].process.send_signal(signal.SIGSTOP)
        return System(name, self.servers[process], self.tools, TOPIC_SETTINGS.get(name, ()))

    def start(self, name: str) -> Process:
        if name == "kafka":
            return Kafka(self.tools, self.cores, KAFKA_JVM, SETTINGS | {"log.initial.task.delay.ms": 1000})
        if name.startswith("floor"):
            mode = "direct" if name == "floor-direct" else "cached"
            return Floor(self.tools, self.cores, self.directory / name, mode)
        binary = self.baseline if name == "baseline" and self.baseline else self.tools.ringmain
        backend = EPOLL if name == "epoll" else {}
        return Broker(
            binary, self.directory / name, self.cores, {**SETTINGS, **backend, **self.ringmain_settings}
        )

    def topic(self, system: System, partitions: int, settings: tuple[str, ...] = ()) -> str:
        """A topic with records in every partition, kept until `clear`. The system must be awake."""
        # The floor reads the number of partitions off the name.
        name = f"{TOPIC_PREFIX}-{system.name}{'-bounded' if settings else ''}-{partitions}"
        server = system.server
        if not isinstance(server, Broker | Kafka) or name in self.topics.setdefault(server, []):
            return name
        configured = dataclasses.replace(system, topic_settings=system.topic_settings + settings)
        configured.create_topic(name, partitions)
        self.topics[server].append(name)
        # Enough for an index entry, since Kafka maps a partition's index files on first use.
        records = ["--batch-bytes", "6KiB", "--bytes", f"{12 * partitions}KiB", "--in-flight", "32"]
        system.ringmain("bench", "produce", "--topic", name, *records)
        return name

    def free_bytes(self) -> int:
        return shutil.disk_usage(self.directory).free

    def clear(self) -> None:
        """Deletes all topics and waits for the space: freeing it may pause the disk."""
        progress("  deleting topics")
        topics, self.topics = self.topics, {}
        alive = [it for it, names in topics.items() if names and it.process.poll() is None]
        with contextlib.ExitStack() as stack:
            for server in alive:
                system = System("cleanup", server, self.tools)
                stack.enter_context(system.awake())
                system.ringmain(
                    "topic", "delete", *topics[server], "--yes", "--if-exists", "--timeout", "120"
                )
            deadline, free = time.monotonic() + DELETE_SECONDS_MAX, 0
            while any(map(has_topics, alive)) or self.free_bytes() > free + (16 << 20):
                if time.monotonic() > deadline:
                    raise Failed(f"deleted topics are still on disk after {DELETE_SECONDS_MAX} s")
                free = self.free_bytes()
                time.sleep(0.3)
        os.sync()

    def remove(self, name: str) -> None:
        server = self.servers.pop(name)
        self.topics.pop(server, None)
        server.process.kill()
        server.process.wait()
        if isinstance(server, Kafka):
            server.close()
        shutil.rmtree(server.directory, ignore_errors=True)

    def close(self) -> None:
        # Deleting is slow and may be interrupted; no process may outlive that.
        for server in self.servers.values():
            server.process.kill()
        for name in list(self.servers):
            self.remove(name)
        os.sync()


def has_topics(server: Process) -> bool:
    return any(name.startswith(TOPIC_PREFIX) for name in os.listdir(server.directory))
