"""Transactions, as Kafka's own tools see them."""

import glob
import json
import os
import subprocess

from waiting import wait_for

COMMAND = "org.apache.kafka.tools.TransactionsCommand"


def rows(text):
    """The lines of a table as dictionaries; its first columns are single words."""
    header, *lines = [line.split() for line in text.splitlines() if line.strip()]
    return [dict(zip(header, line)) for line in lines]


def command(broker, kafka):
    """kafka-transactions: list, describe, describe-producers, abort."""
    topic = f"transactions-{os.getpid()}"

    def ask(*words):
        return rows(kafka.tool(COMMAND, "--bootstrap-server", broker.bootstrap, *words))

    write(broker, kafka, topic, f"{topic}-done", commit=True)
    states = {row["TransactionalId"]: row["TransactionState"] for row in ask("list")}
    assert states[f"{topic}-done"] == "CompleteCommit", states

    # In a cluster where transactions have no epochs of their own, too.
    for change, level in [("downgrade", 1), ("upgrade", 2)]:
        kafka.tool(
            "org.apache.kafka.tools.FeatureCommand", "--bootstrap-server", broker.bootstrap,
            change, "--feature", f"transaction.version={level}",
        )
        write(broker, kafka, f"{topic}-{level}", f"{topic}-{level}", commit=True)

    of_partition = ["--topic", topic, "--partition", "0"]

    def open_offsets():
        starts = [row["CurrentTransactionStartOffset"] for row in ask("describe-producers", *of_partition)]
        return [start for start in starts if start != "None"]

    def leave_open(open_id):
        """A transaction that nobody will end."""
        producer = subprocess.Popen(
            [
                *kafka.java, "org.apache.kafka.tools.ProducerPerformance", "--topic", topic,
                "--num-records", "1000000", "--record-size", "10", "--throughput", "100",
                "--transactional-id", open_id, "--transaction-duration-ms", "600000",
                "--command-property", "transaction.timeout.ms=900000",
                "--bootstrap-server", broker.bootstrap,
            ],
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
        )
        try:
            wait_for(lambda: producer.poll() is not None or open_offsets(), "an open transaction")
            [described] = ask("describe", "--transactional-id", open_id)
            assert described["TransactionState"] == "Ongoing", described
            assert described["TopicPartitions"] == f"{topic}-0", described
        finally:
            producer.kill()
            producer.wait()

    leave_open(f"{topic}-open")
    assert not ask("find-hanging", "--topic", topic), "its coordinator knows it"
    [start] = open_offsets()
    kafka.tool(COMMAND, "--bootstrap-server", broker.bootstrap, "abort", *of_partition, "--start-offset", start)
    assert not open_offsets(), "the transaction is aborted"
    leave_open(f"{topic}-forced")
    kafka.tool(
        COMMAND, "--bootstrap-server", broker.bootstrap,
        "forceTerminateTransaction", "--transactionalId", f"{topic}-forced",
    )
    wait_for(lambda: not open_offsets(), "the end of the transaction")
    print("  kafka-transactions: list, describe, describe-producers, find-hanging, abort, forceTerminateTransaction")


def write(broker, kafka, topic, transactional_id, commit):
    """One record, and an offset of the group that has the topic's name."""
    record = {"partition": 0, "timestamp": 1, "key": "key", "value": "value", "headers": {}}
    requests = [
        {"do": "create", "topic": topic, "partitions": 1, "config": {}},
        {
            "do": "transact", "id": transactional_id, "topic": topic, "records": [record],
            "group": topic, "offsets": {"0": 1}, "commit": commit,
        },
    ]
    kafka.tool("Client", broker.bootstrap, stdin="".join(json.dumps(it) + "\n" for it in requests))


def files_are_kafkas(broker, kafka):
    """kafka-dump-log reads what both coordinators wrote."""
    if broker.foreign:
        print("  DumpLogSegments --transaction-log-decoder: skipped, the foreign broker writes its own")
        return
    names = {marker: f"transaction-{marker}-{os.getpid()}" for marker in ["commit", "abort"]}
    for marker, name in names.items():
        write(broker, kafka, name, name, commit=marker == "commit")
    broker.stop()
    states = decoded(broker, kafka, "__transaction_state", "--transaction-log-decoder")
    offsets = decoded(broker, kafka, "__consumer_offsets", "--offsets-decoder")
    broker.start()
    for marker, name in names.items():
        [state] = [log for log in states if name in log]
        assert f'"transactionStatus":"Complete{marker.title()}",' in state, state
        [log] = [log for log in offsets if name in log]
        assert "isTransactional: true" in log and f"endTxnMarker: {marker.upper()}" in log, log
    print("  DumpLogSegments: the records of transactions, and offsets in them")


def decoded(broker, kafka, topic, decoder):
    """What the tool says of each log of the topic that is not empty."""
    logs = glob.glob(os.path.join(broker.data, f"{topic}-*", "*.log"))
    logs = ",".join(log for log in logs if os.path.getsize(log) > 0)
    text = kafka.tool("org.apache.kafka.tools.DumpLogSegments", decoder, "--files", logs)
    assert "isvalid: false" not in text, text
    return text.split("Dumping ")[1:]
