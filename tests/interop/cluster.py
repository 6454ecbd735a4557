"""Kafka's tools that ask where partitions are, and move them to where they already are."""

import json
import os
import re

from java import create, describe


def cluster_tools(broker, kafka):
    """kafka-log-dirs, kafka-leader-election, kafka-reassign-partitions, kafka-transactions, kafka-configs."""
    bootstrap = ["--bootstrap-server", broker.bootstrap]
    topic = f"cluster-{os.getpid()}"
    create(kafka, bootstrap, topic)
    kafka.tool("org.apache.kafka.tools.ConsoleProducer", *bootstrap, "--topic", topic,
               stdin="one\ntwo\nthree\n")

    text = kafka.tool("org.apache.kafka.tools.LogDirsCommand", *bootstrap, "--describe",
                      "--topic-list", topic)
    described = json.loads(text.splitlines()[-1])
    assert len(described["brokers"]) == broker.nodes, text
    [log_dir] = min(described["brokers"], key=lambda it: it["broker"])["logDirs"]
    [partition] = log_dir["partitions"]
    assert partition["partition"] == f"{topic}-0" and partition["size"] > 61, text
    if broker.data:
        assert log_dir["logDir"] == os.path.abspath(broker.data), text

    text = kafka.tool("org.apache.kafka.tools.LeaderElectionCommand", *bootstrap,
                      "--election-type", "preferred", "--topic", topic, "--partition", "0")
    assert "Valid replica already elected" in text, text

    [listed] = re.findall(r"Replicas: ([\d,]+)", describe(kafka, bootstrap, topic))
    replicas = [int(it) for it in listed.split(",")]
    plan = os.path.join(kafka.jars, f"plan-{os.getpid()}.json")
    with open(plan, "w") as file:
        json.dump({"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": replicas}]}, file)
    reassign = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
    text = kafka.tool(reassign, *bootstrap, "--reassignment-json-file", plan, "--execute")
    assert f"Successfully started partition reassignment for {topic}-0" in text, text
    text = kafka.tool(reassign, *bootstrap, "--reassignment-json-file", plan, "--verify")
    assert f"Reassignment of partition {topic}-0 is completed" in text, text
    text = kafka.tool(reassign, *bootstrap, "--list")
    assert "No partition reassignments found" in text, text
    os.remove(plan)

    text = kafka.tool("org.apache.kafka.tools.TransactionsCommand", *bootstrap,
                      "describe-producers", "--topic", topic, "--partition", "0")
    assert re.search(r"^\d+\s+0\s+-1\s+2\s", text, re.MULTILINE), text

    text = kafka.tool("org.apache.kafka.tools.ConfigCommand", *bootstrap, "--describe",
                      "--entity-type", "clients")
    assert not text.strip(), text
    print("  kafka-log-dirs, kafka-leader-election, kafka-reassign-partitions, kafka-transactions")
