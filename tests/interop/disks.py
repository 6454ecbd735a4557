"""kafka-reassign-partitions and kafka-log-dirs on a node with two data directories."""

import json
import os
import subprocess

from waiting import wait_for

TOPIC = "moved"


def move_with_tools(broker, kafka, kcat):
    """A throttled move shows as a future replica, and ends when the throttle is raised."""
    bootstrap = ["--bootstrap-server", broker.bootstrap]
    plan = os.path.join(broker.home, "plan.json")

    def replicas():
        text = kafka.tool(
            "org.apache.kafka.tools.LogDirsCommand", *bootstrap, "--describe", "--topic-list", TOPIC
        )
        [node] = json.loads(text.splitlines()[-1])["brokers"]
        assert {it["logDir"]: it["error"] for it in node["logDirs"]} == dict.fromkeys(broker.dirs), text
        return {
            it["logDir"]: replica
            for it in node["logDirs"]
            for replica in it["partitions"]
            if replica["partition"] == f"{TOPIC}-0"
        }

    def reassign(*words):
        tool = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
        return kafka.tool(tool, *bootstrap, "--reassignment-json-file", plan, *words)

    records = (b"x" * 999 + b"\n") * 20_000
    kcat.kcat(broker.bootstrap, "-P", "-t", TOPIC, "-p", "0", input=records)
    [(source, original)] = replicas().items()
    [target] = set(broker.dirs) - {source}
    with open(plan, "w") as file:
        move = {"topic": TOPIC, "partition": 0, "replicas": [1], "log_dirs": [target]}
        json.dump({"version": 1, "partitions": [move]}, file)

    text = reassign("--execute", "--replica-alter-log-dirs-throttle", "10000")
    assert f"Successfully started moving log directory to {target}" in text, text
    moving = replicas()
    future = moving[target]
    assert moving[source] == original, moving
    assert future["isFuture"] and future["size"] < original["size"] and future["offsetLag"] > 0, moving

    reassign("--execute", "--additional", "--replica-alter-log-dirs-throttle", "1000000000")
    wait_for(
        lambda: f"Reassignment of replica {TOPIC}-0-1 completed successfully" in reassign("--verify"),
        "the move",
    )
    [(path, moved)] = replicas().items()
    assert path == target and not moved["isFuture"] and moved["offsetLag"] == 0, moved
    assert (
        kcat.kcat(broker.bootstrap, "-C", "-t", TOPIC, "-p", "0", "-e", "-q", stdout=subprocess.PIPE).stdout
        == records
    )
    print("  kafka-reassign-partitions with log_dirs, kafka-log-dirs")
