"""Three nodes of Ringmain or of Apache Kafka behind one interface."""

import contextlib
import importlib
import json
import os
import subprocess
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from measuring import Failed, Server
from nodes import ADMIN, CLIENT, DefaultCluster
from systems import KAFKA_JVM_SHIPPED, System, Tools
from tls import Tls
from waiting import wait_for

# Nodes that were suspended together are not to take each other for dead.
SUSPENDABLE = dict.fromkeys(
    ("broker.session.timeout.ms", "replica.lag.time.max.ms", "controller.quorum.fetch.timeout.ms"), 3_600_000
)


def librdkafka(module: str = "") -> Any:
    """confluent-kafka, which is installed at run time."""
    return importlib.import_module(f"confluent_kafka{module}")


class Node(Server):
    def __init__(self, process: subprocess.Popen[bytes], address: str, admin: str | None):
        self.process, self.address, self.admin = process, address, admin


class Replicated(DefaultCluster):
    """Replication factor 3, min.insync.replicas=2 and default timeouts. All share the `pinned` cores."""

    name: str

    def __init__(
        self,
        tools: Tools,
        directory: Path,
        pinned: str | None = None,
        overrides: Mapping[str, object] | None = None,
        tls: Tls | None = None,
    ):
        self.tools, self.pinned, self.overrides, self.tls = tools, pinned, overrides or {}, tls
        self.taskset = ["taskset", "-c", pinned] if pinned else []
        super().__init__(str(tools.ringmain), parent=directory)

    def settings(self, node: int) -> dict[str, object]:
        secured = self.tls.cluster_node_settings(f"{self.subnet}.{node}") if self.tls else {}
        # The files of one load are to be gone before the next.
        return {**super().settings(node), "log.segment.delete.delay.ms": 0, **secured, **self.overrides}

    def controller(self) -> int:
        raise NotImplementedError

    def servers(self) -> list[Server]:
        hosts = {f"{self.subnet}.{node}": process for node, process in self.processes.items()}
        return [
            Node(process, f"{host}:{CLIENT}", f"{host}:{ADMIN}" if self.name != "kafka" else None)
            for host, process in hosts.items()
        ]

    def client_settings(self) -> dict[str, object]:
        addresses = ",".join(f"{self.subnet}.{node}:{CLIENT}" for node in self.ids)
        return {"bootstrap.servers": addresses, "log_level": 0, **(self.tls.librdkafka if self.tls else {})}

    def admin(self) -> Any:
        return librdkafka(".admin").AdminClient(self.client_settings())

    def wait_healthy(self) -> None:
        """Until all nodes are live, all ISRs are full, and the preferred replicas lead."""
        admin = self.admin()

        def is_settled() -> bool:
            for node, process in self.processes.items():
                if process.poll() is not None:
                    log = Path(self.path(node, ".log")).read_text(errors="replace")
                    raise Failed(f"{self.name}: node {node} has exited: {log[-2000:]}")
            with contextlib.suppress(librdkafka().KafkaException):
                metadata = admin.list_topics(timeout=2)
                partitions = [it for topic in metadata.topics.values() for it in topic.partitions.values()]
                if len(metadata.brokers) < self.nodes or any(len(it.isrs) < self.nodes for it in partitions):
                    return False
                if all(it.leader == it.replicas[0] for it in partitions):
                    return True
                admin.elect_leaders(librdkafka().ElectionType.PREFERRED).result()
            return False

        deadline = time.monotonic() + 180
        while not is_settled():
            if time.monotonic() > deadline:
                raise Failed(f"{self.name}: the cluster is not healthy after 180 s")
            time.sleep(0.25)

    def create(self, name: str, partitions: int) -> None:
        """Starts the nodes that are down, and creates a topic with a record in each partition."""
        self.start()
        self.cli(f"topic create {name} --partitions {partitions} --timeout 120")
        self.cli(f"bench produce --topic {name} --batch-bytes 1 --records {partitions} --in-flight 64")
        self.wait_healthy()

    @contextlib.contextmanager
    def topic(self, name: str, partitions: int) -> Iterator[None]:
        """A new topic whose files are gone afterwards."""
        self.create(name, partitions)
        yield
        self.cli(f"topic delete {name} --yes --timeout 120")
        wait_for(lambda: not any(Path(self.home).glob(f"node-*/{name}-*")), f"the deletion of {name}")
        os.sync()

    def cli(self, line: str) -> None:
        command = [self.binary, *line.split(), "--bootstrap", self.bootstrap]
        command += self.tls.client_options if self.tls else ()
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise Failed(f"{self.name}: {line}: {done.stderr.strip()}")


class RingmainCluster(Replicated):
    """By default each node has one shard, and the nodes take the cores in turn."""

    name = "ringmain"

    def command(self, node: int) -> list[str]:
        cores = sorted(os.sched_getaffinity(0))
        core = self.pinned or cores[(node - 1) % len(cores)]
        return [
            *self.taskset,
            self.binary,
            "serve",
            "--config",
            self.path(node, ".toml"),
            "--cores",
            str(core),
        ]

    def wait_healthy(self) -> None:
        DefaultCluster.wait_healthy(self)
        super().wait_healthy()

    def controller(self) -> int:
        return int(self.status(1)["quorum"]["controller"])


class EpollCluster(RingmainCluster):
    name = "epoll"

    def settings(self, node: int) -> dict[str, object]:
        return super().settings(node) | {"ringmain.io.backend": "epoll"}


class KafkaCluster(Replicated):
    """With the JVM options of Kafka's start script and socket buffers that the kernel sizes."""

    name = "kafka"

    def settings(self, node: int) -> dict[str, object]:
        shared = {key: it for key, it in super().settings(node).items() if not key.startswith("ringmain.")}
        buffers = ("socket.send", "socket.receive", "replica.socket.receive")
        # Three JVMs may start on one core.
        shared["initial.broker.registration.timeout.ms"] = 180_000
        return shared | {f"{name}.buffer.bytes": -1 for name in buffers} | {"log.initial.task.delay.ms": 0}

    def command(self, node: int) -> list[str]:
        config = Path(self.path(node, ".properties"))
        if not config.exists():
            config.write_text("".join(f"{key}={it}\n" for key, it in self.settings(node).items()))
            tool = ["kafka.tools.StorageTool", "format", "-t", "cmluZ21haW4tdGVzdHMtMQ", "-c", str(config)]
            subprocess.check_output([*self.tools.java, *tool])
        return [*self.taskset, *self.tools.java, *KAFKA_JVM_SHIPPED, "kafka.Kafka", str(config)]

    def controller(self) -> int:
        # Kafka's Metadata response names a random broker as the controller.
        files = Path(self.home).glob("node-*/__cluster_metadata-0/quorum-state")
        states = [json.loads(file.read_text()) for file in files]
        return int(max((it["leaderEpoch"], it["leaderId"]) for it in states)[1])


@dataclass(kw_only=True)
class ClusterSystem(System):
    """A cluster that takes turns with other systems. It needs the settings of `SUSPENDABLE`."""

    cluster: Replicated

    def servers(self) -> list[Server]:
        return self.cluster.servers()

    @contextlib.contextmanager
    def awake(self) -> Iterator[None]:
        with super().awake():
            self.cluster.wait_healthy()
            yield
