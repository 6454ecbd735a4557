"""Three voters and a fourth broker: Kafka's tools, and a rolling restart under load."""

import contextlib
import json
import re
import subprocess
import threading
from pathlib import Path

from kcat import kcat
from nodes import ADMIN, CONTROLLER, VOTERS
from waiting import wait_for

TOOLS = "org.apache.kafka.tools"


def tool(cluster, kafka, name, *words):
    return kafka.tool(f"{TOOLS}.{name}", "--bootstrap-server", cluster.bootstrap, *words)


def ringmain(cluster, *words):
    command = [cluster.binary, *words, "--bootstrap", cluster.live_bootstrap()]
    return subprocess.run(command, capture_output=True, text=True, timeout=120)


def metadata(cluster, topic):
    return json.loads(kcat(cluster.live_bootstrap(), "-LJ", "-t", topic, capture_output=True).stdout)


def leader_and_replicas(cluster, topic, index=0):
    partitions = metadata(cluster, topic)["topics"][0]["partitions"]
    [partition] = [it for it in partitions if it["partition"] == index]
    return partition["leader"], [it["id"] for it in partition["replicas"]]


def read(cluster, topic):
    return kcat(cluster.bootstrap, "-Ceq", "-t", topic, capture_output=True, text=True).stdout.splitlines()


def reassignment_tools(cluster, kafka):
    tool(cluster, kafka, "TopicCommand", "--create", "--topic", "moved", "--replica-assignment", "1:2")
    values = [f"{number:01000}" for number in range(5000)]
    kcat(cluster.bootstrap, "-P", "-t", "moved", input="\n".join(values), text=True)
    plan = Path(cluster.home, "plan.json")
    plan.write_text(
        json.dumps({"version": 1, "partitions": [{"topic": "moved", "partition": 0, "replicas": [4, 1]}]})
    )

    def reassign(words, expected):
        name = "reassign.ReassignPartitionsCommand"
        file = [] if words == "--list" else ["--reassignment-json-file", plan]
        text = tool(cluster, kafka, name, *file, *words.split())
        assert re.search(expected, text, re.DOTALL), text

    reassign("--execute --throttle 1000", "Successfully started")
    reassign("--list", r"moved-0: replicas: 4,1,2\. adding: 4\. removing: 2\.")
    reassign("--cancel", "Successfully cancelled")
    wait_for(lambda: leader_and_replicas(cluster, "moved") == (1, [1, 2]), "the original replicas")
    reassign("--execute --throttle 1000", "Successfully started")
    reassign("--verify", "moved-0 is still in progress")
    reassign("--execute --additional --throttle 50000000", "Successfully started")
    wait_for(lambda: leader_and_replicas(cluster, "moved") == (1, [4, 1]), "the new replicas")
    reassign("--verify", "moved-0 is completed.*Clearing broker-level throttles")

    text = tool(
        cluster, kafka, "LeaderElectionCommand", "--election-type", "preferred", "--all-topic-partitions"
    )
    assert re.search("Successfully completed leader election .*moved-0", text), text
    wait_for(lambda: leader_and_replicas(cluster, "moved") == (4, [4, 1]), "the preferred leader")
    assert read(cluster, "moved") == values

    text = tool(cluster, kafka, "LogDirsCommand", "--describe", "--topic-list", "moved")
    brokers = json.loads(text.splitlines()[-1])["brokers"]
    sizes = {it["broker"]: replica["size"] for it in brokers for replica in it["logDirs"][0]["partitions"]}
    assert sizes.keys() == {1, 4} and sizes[1] == sizes[4] > 5_000_000, text
    print("  kafka-reassign-partitions, kafka-leader-election, kafka-log-dirs")


def quorum_tool(cluster, kafka):
    text = tool(cluster, kafka, "MetadataQuorumCommand", "describe", "--status")
    fields = dict(line.split(":", 1) for line in text.splitlines())
    for name, nodes in [("CurrentVoters", [1, 2, 3]), ("CurrentObservers", [4])]:
        assert sorted(it["id"] for it in json.loads(fields[name])) == nodes, text
    assert int(fields["LeaderId"]) in (1, 2, 3) and int(fields["HighWatermark"]) > 0, text
    text = tool(cluster, kafka, "MetadataQuorumCommand", "describe", "--replication")
    roles = [line.split()[-1] for line in text.splitlines()[1:]]
    assert roles == ["Leader", "Follower", "Follower", "Observer"], text
    follower = min(set(VOTERS) - {int(fields["LeaderId"])})
    address = f"{cluster.subnet}.{follower}:{CONTROLLER}"
    text = kafka.tool(
        f"{TOOLS}.MetadataQuorumCommand", "--bootstrap-controller", address, "describe", "--status"
    )
    assert f"CurrentVoters:{fields['CurrentVoters']}" in text, text
    words = ["--bootstrap-controller", address, "--describe", "--broker", str(follower), "--all"]
    text = kafka.tool(f"{TOOLS}.ConfigCommand", *words)
    assert f"node.id={follower} " in text, text
    print("  kafka-metadata-quorum, kafka-configs --bootstrap-controller")


class Client:
    """A process whose output goes to a file."""

    def __init__(self, stack, path, command, environment=None):
        self.path = path
        with open(path, "w") as output, open(f"{path}.log", "w") as errors:
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=output, stderr=errors, bufsize=0, env=environment
            )
        stack.enter_context(self.process)
        stack.callback(self.process.kill)

    def lines(self):
        return self.path.read_text().split("\n")[:-1]


def verifiable_producer(stack, cluster, kafka, topic, rate):
    """Java's producer, writing numbers to all partitions."""
    home = Path(cluster.home)
    # The tool turns retries off; these are the producer's defaults.
    (home / "producer").write_text("retries=2147483647\nenable.idempotence=true\n")
    command = [*kafka.java, f"{TOOLS}.VerifiableProducer", "--bootstrap-server", cluster.bootstrap]
    words = ["--topic", topic, "--throughput", str(rate), "--repeating-keys", "64"]
    words += ["--command-config", home / "producer"]
    return Client(stack, home / "VerifiableProducer", [*command, *words])


def rolling_restart(cluster, kafka):
    """With Java and librdkafka, every record is acknowledged, stored once, and read by a group."""
    assert ringmain(cluster, "topic", "create", "rolled", "-p", "8").returncode == 0
    home, sent, stopped = Path(cluster.home), [], threading.Event()

    with contextlib.ExitStack() as stack:

        def java(name, *words):
            command = [
                *kafka.java,
                f"{TOOLS}.{name}",
                "--bootstrap-server",
                cluster.bootstrap,
                "--topic",
                "rolled",
            ]
            return Client(stack, home / name, [*command, *words])

        def librdkafka(name, words):
            return Client(stack, home / name, ["kcat", "-E", "-b", cluster.bootstrap, *words.split()])

        def feed():
            while not stopped.wait(0.002):
                sent.append(f"kcat-{len(sent):0100}")
                kcat_producer.process.stdin.write(f"{sent[-1]}\n".encode())

        def counts():
            return [
                sum(it.startswith("kcat") == kind for it in client.lines())
                for client in groups
                for kind in (True, False)
            ]

        def wait_for_progress():
            before = counts()
            wait_for(
                lambda: all(new > old + 100 for new, old in zip(counts(), before, strict=True)), "progress"
            )

        java_producer = verifiable_producer(stack, cluster, kafka, "rolled", 500)
        kcat_producer = librdkafka("kcat-producer", "-P -t rolled -X enable.idempotence=true")
        groups = [
            java("consumer.ConsoleConsumer", "--group", "java", "--from-beginning"),
            librdkafka("kcat-consumer", "-u -X auto.offset.reset=earliest -G librdkafka rolled"),
        ]
        feeder = threading.Thread(target=feed)
        feeder.start()
        stack.callback(stopped.set)
        for node in cluster.ids:
            wait_for_progress()
            words = ["cluster", "status", "--admin", f"{cluster.subnet}.1:{ADMIN}", "--can-stop", str(node)]
            wait_for(
                lambda words=words: ringmain(cluster, *words).returncode == 0,
                f"node {node} to be safe to stop",
            )
            cluster.terminate([node])
            wait_for_progress()
            cluster.start()

        stopped.set()
        feeder.join()
        kcat_producer.process.stdin.close()
        assert kcat_producer.process.wait(120) == 0, "kcat failed to deliver"
        events = [json.loads(it) for it in java_producer.lines()]
        assert not [it for it in events if it["name"] == "producer_send_error"]
        # Its shutdown fails the send in progress, so only earlier records count.
        last = max(int(it["value"]) for it in events if it["name"] == "producer_send_success")
        java_producer.process.terminate()
        java_producer.process.wait(120)
        acknowledged = {
            it["value"]
            for it in map(json.loads, java_producer.lines())
            if it["name"] == "producer_send_success"
        }
        assert acknowledged >= set(map(str, range(last + 1)))
        expected = acknowledged | set(sent)
        assert sorted(read(cluster, "rolled")) == sorted(expected)
        wait_for(lambda: all(set(it.lines()) == expected for it in groups), "the groups to read everything")
    print(f"  rolling restart: {len(acknowledged)} records from Java, {len(sent)} from librdkafka")


def unregister_tool(cluster, kafka):
    done = ringmain(cluster, "cluster", "decommission", "4")
    assert done.returncode == 0, done
    cluster.terminate([4])
    wait_for(lambda: cluster.status(1)["brokers"][3]["state"] == "fenced", "node 4 to be fenced")
    text = kafka.tool(
        f"{TOOLS}.ClusterTool", "unregister", "--bootstrap-server", cluster.bootstrap, "--id", "4"
    )
    assert "Broker 4 is no longer registered" in text, text
    wait_for(lambda: len(cluster.status(1)["brokers"]) == 3, "node 4 to be forgotten")
    cluster.start()
    print("  kafka-cluster unregister")
