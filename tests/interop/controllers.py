"""Kafka's tools with --bootstrap-controller, against dedicated controllers whose brokers are down."""

import json
import subprocess
from pathlib import Path

from java import Kafka
from nodes import CLIENT, CONTROLLER, VOTERS, Cluster
from waiting import wait_for

TOOLS = "org.apache.kafka.tools"
BROKERS = (4, 5)


class DedicatedCluster(Cluster):
    """Three controllers and two brokers, all with an authorizer. Only the controllers have a super user."""

    def __init__(self, binary: str) -> None:
        super().__init__(binary, cores=1, nodes=len(VOTERS) + len(BROKERS))
        self.bootstrap = f"{self.subnet}.{BROKERS[0]}:{CLIENT}"

    def settings(self, node: int) -> dict[str, object]:
        settings = super().settings(node)
        is_controller = node in VOTERS
        listeners = settings["listeners"].split(",")
        kept = [it for it in listeners if it.startswith("CONTROLLER") == is_controller]
        return settings | {
            "process.roles": "controller" if is_controller else "broker",
            "listeners": ",".join(kept),
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS" if is_controller else "User:admin",
            "default.replication.factor": 1,
            "min.insync.replicas": 1,
        }

    def is_healthy(self, node: int) -> bool:
        assert self.processes[node].poll() is None, f"node {node} has ended"
        try:
            return bool(self.get(node, "/readyz"))
        except OSError:
            return False

    def stop(self) -> None:
        self.terminate(list(self.processes))


def tool(cluster: Cluster, kafka: Kafka, name: str, words: str, command: str = "") -> str:
    controllers = ",".join(f"{cluster.subnet}.{it}:{CONTROLLER}" for it in VOTERS if it in cluster.processes)
    return kafka.tool(
        f"{TOOLS}.{name}", *command.split(), "--bootstrap-controller", controllers, *words.split()
    )


def expect(text: str, *parts: str) -> None:
    assert all(it in text for it in parts), f"{parts} in:\n{text}"


def acls_configs_and_reassignments(cluster: DedicatedCluster, kafka: Kafka) -> None:
    """Leaves the brokers stopped."""
    create = [
        cluster.binary,
        "topic",
        "create",
        "moved",
        "--partitions",
        "1",
        "--bootstrap",
        cluster.bootstrap,
    ]
    denied = subprocess.run(create, capture_output=True, text=True, timeout=120, check=False)
    expect(denied.stderr, "AUTHORIZATION_FAILED")
    tool(cluster, kafka, "AclCommand", "--add --allow-principal User:ANONYMOUS --operation All --topic moved")
    wait_for(
        lambda: subprocess.run(create, capture_output=True, timeout=120, check=False).returncode == 0,
        "the broker to apply the ACL",
    )
    cluster.terminate(BROKERS)

    text = tool(cluster, kafka, "ConfigCommand", "--alter --broker 4 --add-config message.max.bytes=5000")
    expect(text, "Completed updating config for broker 4")
    expect(tool(cluster, kafka, "FeatureCommand", "describe"), "group.version", "metadata.version")
    text = tool(cluster, kafka, "reassign.ReassignPartitionsCommand", "--list")
    expect(text, "No partition reassignments found")
    print("  --bootstrap-controller: kafka-acls, kafka-configs, kafka-features, kafka-reassign-partitions")


def further_tools(cluster: DedicatedCluster, kafka: Kafka) -> None:
    """After `acls_configs_and_reassignments`."""
    for entity, setting in [
        ("--broker-defaults", "message.max.bytes=6000"),
        ("--broker 2", "num.replica.fetchers=2"),
        ("--broker-logger 3", "root=WARN"),
    ]:
        tool(cluster, kafka, "ConfigCommand", f"--alter {entity} --add-config {setting}")
        wait_for(
            lambda entity=entity, setting=setting: (
                setting in tool(cluster, kafka, "ConfigCommand", f"--describe {entity}")
            ),
            setting,
        )
    for words in [
        "--topic moved --add-config retention.ms=1234567",
        "--group g --add-config consumer.session.timeout.ms=50000",
        "--broker 4 --delete-config message.max.bytes",
    ]:
        expect(tool(cluster, kafka, "ConfigCommand", f"--alter {words}"), "Completed updating")

    text = tool(cluster, kafka, "FeatureCommand", "downgrade --feature transaction.version=1")
    expect(text, "transaction.version was downgraded to 1")
    text = tool(cluster, kafka, "FeatureCommand", "upgrade --feature transaction.version=2")
    expect(text, "transaction.version was upgraded to 2")
    cancel_reassignment(cluster, kafka)

    expect(tool(cluster, kafka, "AclCommand", "--list"), "name=moved", "User:ANONYMOUS")
    tool(cluster, kafka, "AclCommand", "--remove --force --topic moved")
    assert "User:ANONYMOUS" not in tool(cluster, kafka, "AclCommand", "--list")

    assert tool(cluster, kafka, "ClusterTool", "", "list-endpoints").count("controller") == len(VOTERS)
    text = tool(cluster, kafka, "MetadataQuorumCommand", "describe --status")
    fields = dict(line.split(":", 1) for line in text.splitlines())
    follower = next(it for it in json.loads(fields["CurrentVoters"]) if it["id"] != int(fields["LeaderId"]))
    node = follower["id"]
    cluster.terminate([node])
    words = f"remove-controller --controller-id {node} --controller-directory-id {follower['directoryId']}"
    tool(cluster, kafka, "MetadataQuorumCommand", words)
    text = tool(cluster, kafka, "ClusterTool", f"--id {node}", "unregister-controller")
    expect(text, f"Controller {node} is no longer registered")
    print("  --bootstrap-controller: loggers, cancelling, kafka-metadata-quorum, kafka-cluster")


def cancel_reassignment(cluster: DedicatedCluster, kafka: Kafka) -> None:
    """The tool needs a broker to start one. This one lasts, because its followers lack ClusterAction."""
    tool(cluster, kafka, "AclCommand", "--add --allow-principal User:ANONYMOUS --operation Alter --cluster")
    cluster.start()
    plan = Path(cluster.home, "plan.json")
    partition = {"topic": "moved", "partition": 0, "replicas": BROKERS}
    plan.write_text(json.dumps({"version": 1, "partitions": [partition]}))
    name, file = "reassign.ReassignPartitionsCommand", f"--reassignment-json-file {plan}"
    kafka.tool(f"{TOOLS}.{name}", "--bootstrap-server", cluster.bootstrap, "--execute", *file.split())
    cluster.terminate(BROKERS)
    expect(tool(cluster, kafka, name, "--list"), "moved-0: replicas: 4,5. adding:")
    expect(tool(cluster, kafka, name, f"--cancel {file}"), "Successfully cancelled", "Clearing broker-level")
    cluster.start()
    wait_for(lambda: "No partition reassignments" in tool(cluster, kafka, name, "--list"), "the cancellation")
    cluster.terminate(BROKERS)
    tool(cluster, kafka, "AclCommand", "--remove --force --cluster")
