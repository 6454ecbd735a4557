"""How long a librdkafka producer waits when a node fails."""

import functools
import random
import signal
import time
from dataclasses import dataclass
from typing import Any

from clusters import Replicated, librdkafka
from loads import RECORD_BYTES
from measuring import Failed

RECORDS_PER_SECOND = 200
PRODUCER = {
    "acks": "all",
    "enable.idempotence": True,
    "message.timeout.ms": 60_000,
    # By default the client itself adds up to a second before it looks for a new leader.
    "topic.metadata.refresh.interval.ms": 250,
    "metadata.max.age.ms": 900_000,
    "retry.backoff.max.ms": 100,
}
# By default the client waits a minute for a paused node's response, whatever the cluster does.
PRODUCER_FOR_PAUSE = {"socket.timeout.ms": 1000, "socket.connection.setup.timeout.ms": 1000}


@dataclass(frozen=True)
class Fault:
    signal: signal.Signals
    partitions: int
    hits_controller: bool = False


# The pause comes first, because it leaves the JVMs warm.
FAULTS = {
    "pause": Fault(signal.SIGSTOP, 6),
    "kill": Fault(signal.SIGKILL, 6),
    "kill-controller": Fault(signal.SIGKILL, 6, hits_controller=True),
    "kill-1000": Fault(signal.SIGKILL, 1000),
}


class Traffic:
    """Records at a fixed rate, to the partitions in turn."""

    def __init__(self, cluster: Replicated, topic: str, fault: Fault):
        settings = cluster.client_settings() | PRODUCER
        if fault.signal == signal.SIGSTOP:
            settings |= PRODUCER_FOR_PAUSE
        self.producer = librdkafka().Producer(settings)
        self.producer.list_topics(topic, timeout=30)
        self.topic, self.partitions = topic, fault.partitions
        self.sent = 0
        self.slowest = 0.0
        self.errors: list[object] = []

    def send(self, due: float) -> None:
        report = functools.partial(self.delivered, due)
        partition = self.sent % self.partitions
        self.producer.produce(self.topic, bytes(RECORD_BYTES), partition=partition, on_delivery=report)
        self.sent += 1

    def send_to_all(self) -> None:
        now = time.monotonic()
        for _ in range(self.partitions):
            self.send(now)

    def delivered(self, due: float, error: object, _message: Any) -> None:
        self.slowest = max(self.slowest, time.monotonic() - due)
        if error:
            self.errors.append(error)

    def run(self, seconds: float) -> None:
        started = time.monotonic()
        for count in range(int(seconds * RECORDS_PER_SECOND)):
            due = started + count / RECORDS_PER_SECOND
            time.sleep(max(due - time.monotonic(), 0))
            self.send(due)
            self.producer.poll(0)

    def drain(self) -> float:
        """Waits for all acknowledgements. Returns the slowest since the last call, in seconds."""
        if self.producer.flush(90) or self.errors:
            raise Failed(f"records were not delivered: {self.errors[:1]}")
        slowest, self.slowest = self.slowest, 0.0
        return slowest


def measure(cluster: Replicated, topic: str, fault: Fault) -> dict[str, float]:
    """Fails a node that leads a third of the partitions. `cluster.start()` heals the cluster."""
    traffic = Traffic(cluster, topic, fault)
    traffic.send_to_all()
    traffic.drain()
    traffic.send_to_all()
    undisturbed = traffic.drain()
    # A random phase against heartbeats and the client's timers.
    traffic.run(0.5 + random.random())
    traffic.slowest = 0.0
    controller = cluster.controller()
    node = controller if fault.hits_controller else controller % cluster.nodes + 1
    cluster.processes[node].send_signal(fault.signal)
    try:
        # One for each partition at once, so that the last to recover counts in full.
        traffic.send_to_all()
        traffic.run(2)
        slowest = traffic.drain()
    finally:
        if fault.signal == signal.SIGSTOP:
            cluster.processes[node].send_signal(signal.SIGCONT)
            time.sleep(1)  # it reports full ISRs until it has caught up
        else:
            cluster.processes.pop(node).wait()
    return {"slowest_seconds": slowest, "undisturbed_seconds": undisturbed}
