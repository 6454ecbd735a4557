"""Share groups through Kafka's share consumer and tools, librdkafka and franz-go."""

import os
import subprocess

from clients import Go, Python
from groups import rows

TOOLS = "org.apache.kafka.tools"
COMMAND = f"{TOOLS}.consumer.group.ShareGroupCommand"


def filled(broker, kafka, name, partitions, values):
    """A topic, and a share group of the same name that starts at its beginning."""
    topic, bootstrap = f"queue-{name}-{os.getpid()}", ["--bootstrap-server", broker.bootstrap]
    kafka.tool(f"{TOOLS}.TopicCommand", *bootstrap, "--create", "--topic", topic, "--partitions", str(partitions))
    kafka.tool(f"{TOOLS}.ConsoleProducer", *bootstrap, "--topic", topic, stdin="".join(f"{it}\n" for it in values))
    kafka.tool(COMMAND, *bootstrap, "--reset-offsets", "--group", topic, "--topic", topic, "--to-earliest", "--execute")
    return topic


def share_tools(broker, kafka):
    """kafka-console-share-consumer, kafka-share-groups, kafka-groups, kafka-features and the performance test."""
    topic, bootstrap = filled(broker, kafka, "tools", 3, range(3000)), ["--bootstrap-server", broker.bootstrap]
    group = ["--group", topic]
    lag = lambda: sum(int(row["LAG"]) for row in rows(kafka.tool(COMMAND, *bootstrap, "--describe", *group)))
    assert lag() == 3000
    got = kafka.tool(f"{TOOLS}.consumer.ConsoleShareConsumer", *bootstrap, "--topic", topic, *group, "--max-messages", "3000")
    assert sorted(map(int, got.split())) == list(range(3000)), "contents"
    assert lag() == 0
    assert topic in kafka.tool(f"{TOOLS}.GroupsCommand", *bootstrap, "--list", "--share").split()
    features = kafka.tool(f"{TOOLS}.FeatureCommand", *bootstrap, "describe").splitlines()
    assert any("share.version" in line and "FinalizedVersionLevel: 2" in line for line in features), features
    kafka.tool(COMMAND, *bootstrap, "--reset-offsets", *group, "--all-topics", "--to-earliest", "--execute")
    kafka.tool(f"{TOOLS}.ShareConsumerPerformance", *bootstrap, "--topic", topic, *group, "--num-records", "3000")
    assert lag() == 0
    kafka.tool(COMMAND, *bootstrap, "--delete-offsets", *group, "--topic", topic)
    kafka.tool(COMMAND, *bootstrap, "--delete", *group)
    assert topic not in kafka.tool(COMMAND, *bootstrap, "--list").split()
    print("  kafka-console-share-consumer, kafka-share-groups, kafka-share-consumer-perf-test")


def explicit_acknowledgement(broker, kafka):
    """Accept, release, reject and renew, with the record limit."""
    topic = filled(broker, kafka, "explicit", 1, ["ACCEPT", "RELEASE", "REJECT", "RENEW"])
    got = kafka.tool("ShareWorker", broker.bootstrap, topic, topic, "6").split()
    assert sorted(got) == ["ACCEPT:1", "REJECT:1", "RELEASE:1", "RELEASE:2", "RENEW:1", "RENEW:1"], got
    described = rows(kafka.tool(COMMAND, "--bootstrap-server", broker.bootstrap, "--describe", "--group", topic))
    assert [(row["START-OFFSET"], row["LAG"]) for row in described] == [("4", "0")], described
    print("  KafkaShareConsumer: accept, release, reject, renew")


def other_clients(broker, kafka):
    """librdkafka and franz-go accept, release and reject."""
    target = os.path.dirname(kafka.jars)
    for name, language, program in [("librdkafka", Python, "confluent_share.py"), ("franz-go", Go, "franzshare")]:
        topic, runner = filled(broker, kafka, name, 1, ["ACCEPT", "RELEASE", "REJECT"]), language(target)
        command = [*runner.command([program]), broker.bootstrap, topic, topic, "4"]
        got = subprocess.check_output(command, env=os.environ | runner.environment(), text=True, timeout=180).split()
        assert sorted(got) == ["ACCEPT:1", "REJECT:1", "RELEASE:1", "RELEASE:2"], (name, got)
        print(f"  {name}: accept, release, reject")
