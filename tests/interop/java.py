"""Apache Kafka's own tools: DumpLogSegments on our files, the console clients and admin tools."""

import contextlib
import glob
import json
import os
import re
import subprocess
import threading
import time
import uuid

from broker import Broker
from install import install
from nodes import Cluster

HERE = os.path.dirname(os.path.abspath(__file__))
RECORD = re.compile(r"^\| offset: (\d+)")


class Kafka:
    """The jars, brought by Maven once and kept below `target`, and our own programs' classes."""

    def __init__(self, target):
        self.jars = os.path.join(os.path.abspath(target), "interop-java")
        manifest = os.path.join(HERE, "java", "pom.xml")
        copy = ["dependency:copy-dependencies", f"-DoutputDirectory={self.jars}"]
        install(self.jars, manifest, ["mvn", "-q", "-B", "-f", manifest, *copy], is_exclusive=True)
        classes = os.path.join(self.jars, "classes")
        path = f"{self.jars}/*:{classes}"
        # Short runs on few cores: compiling well costs more than it brings.
        quick = ["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto"]
        sources = os.path.join(HERE, "java")
        javac = ["javac", *(f"-J{it}" for it in quick), "-proc:none", "-d", classes, "-cp", path]
        install(classes, sources, javac + glob.glob(os.path.join(sources, "*.java")))
        self.plain_java = ["java", *quick, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", path]
        self.archive = os.path.join(self.jars, "classes.jsa")
        self.can_share = "sharing" in subprocess.check_output(["java", "--version"], text=True)
        self.archiving = threading.Lock()

    @property
    def java(self):
        shared = ["-Xlog:disable", f"-XX:SharedArchiveFile={self.archive}"]
        return self.plain_java + (shared if os.path.exists(self.archive) else [])

    @contextlib.contextmanager
    def java_for(self, name):
        """The first run of kafka-topics archives its classes. Most programs use the same, and then start in half the time."""
        is_first = self.can_share and name.endswith(".TopicCommand") and not os.path.exists(self.archive)
        if not is_first or not self.archiving.acquire(blocking=False):
            yield self.java
            return
        partial = f"{self.archive}.{uuid.uuid4()}"
        # The class path of an archive may have only jars.
        yield [*self.plain_java, "-Xlog:disable", f"-XX:ArchiveClassesAtExit={partial}", "-cp", f"{self.jars}/*"]
        if os.path.exists(partial):
            os.replace(partial, self.archive)

    def tool(self, name, *words, stdin=None, timeout=180):
        """What it prints; the exit code must be 0."""
        with self.java_for(name) as java:
            done = subprocess.run(
                [*java, name, *words],
                input=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE, timeout=timeout, text=True,
            )
        assert done.returncode == 0, f"{name} {words}: exit code {done.returncode}\n{done.stdout}\n{done.stderr}"
        return done.stdout


def dump(kafka, folder, closed_only=False):
    """DumpLogSegments on every log and index of a partition; returns the number of records."""
    logs = sorted(glob.glob(os.path.join(folder, "*.log")))
    assert logs, f"no segments in {folder}"
    if closed_only:
        logs = logs[:-1]
    records = 0
    for log in logs:
        records += dump_log(kafka, log)
    indexes = [
        log.removesuffix(".log") + suffix for log in logs for suffix in [".index", ".timeindex"]
    ]
    for words in [[], ["--index-sanity-check"], ["--verify-index-only"]]:
        text = kafka.tool("org.apache.kafka.tools.DumpLogSegments", *words, "--files", ",".join(indexes))
        for complaint in ["ismatch", "orrupt", "rror", "not in order", "out of order", "missing", "invalid"]:
            assert complaint not in text, f"{words} {folder}:\n{text}"
    return records


def dump_log(kafka, log):
    text = kafka.tool(
        "org.apache.kafka.tools.DumpLogSegments", "--deep-iteration", "--print-data-log", "--files", log
    )
    base = int(os.path.basename(log).split(".")[0])
    assert f"Log starting offset: {base}" in text, f"{log}:\n{text[:500]}"
    for complaint in ["isvalid: false", "Found", "Mismatches", "onconsecutive", "on-secutive", "Non-consecutive"]:
        assert complaint not in text, f"{log}: {complaint}\n{text[-3000:]}"
    expected, position = base, 0
    for line in text.splitlines():
        record = RECORD.match(line)
        if record:
            assert int(record.group(1)) == expected, f"{log}: offset {record.group(1)}, not {expected}"
            expected += 1
        batch = re.match(r"baseOffset: \d+ .* position: (\d+) .* size: (\d+) .* isvalid: true", line)
        if batch:
            assert int(batch.group(1)) == position, f"{log}: a batch at {batch.group(1)}, not {position}"
            position += int(batch.group(2))
    assert position == os.path.getsize(log), f"{log}: {position} of {os.path.getsize(log)} bytes are batches"
    return expected - base


def files_are_kafkas(broker, kafka, kcat):
    """Rolled segments while running, then everything after a clean stop."""
    if broker.data is None:
        print("  DumpLogSegments: skipped, the files of the foreign broker are not known")
        return
    topic = f"dump-{os.getpid()}"
    bootstrap = ["--bootstrap-server", broker.bootstrap]
    create(kafka, bootstrap, topic, "--config", "segment.bytes=1048576")
    counts = 0
    for compression in kcat.COMPRESSIONS:
        text = "".join(f"{key}\t{value}\n" for key, value in kcat.lines(0, 12_000))
        kcat.kcat(
            broker.bootstrap, "-P", "-t", topic, "-p", "0", "-K", "\t", "-z", compression,
            "-X", "batch.num.messages=500", input=text.encode(),
        )
        counts += 12_000
    folder = os.path.join(broker.data, f"{topic}-0")
    segments = len(glob.glob(os.path.join(folder, "*.log")))
    assert segments >= 3, f"{segments} segments in {folder}"
    rolled = dump(kafka, folder, closed_only=True)
    print(f"  DumpLogSegments: {rolled} records in {segments - 1} rolled segments while running")
    if broker.foreign:
        return
    broker.stop()
    subprocess.run([broker.binary, "log", "write-back", broker.data], check=True, stdout=subprocess.DEVNULL)
    total = dump(kafka, folder)
    assert total == counts, f"{total} records, not {counts}"
    for suffix in [".log", ".index", ".timeindex"]:
        assert glob.glob(os.path.join(folder, "*" + suffix))
    for snapshot in glob.glob(os.path.join(folder, "*.snapshot")):
        kafka.tool("org.apache.kafka.tools.DumpLogSegments", "--files", snapshot)
    print(f"  DumpLogSegments: {total} records in {segments} segments after a clean stop")
    broker.start()


def console_clients(broker, kafka):
    """The Java producer (idempotent by default) and consumer, with partitions assigned."""
    bootstrap = ["--bootstrap-server", broker.bootstrap]
    for compression in ["none", "gzip", "snappy", "lz4", "zstd"]:
        topic = f"java-{compression}-{os.getpid()}"
        create(kafka, bootstrap, topic)
        text = "".join(f"key-{number}:value {number}\n" for number in range(5000))
        kafka.tool(
            "org.apache.kafka.tools.ConsoleProducer", *bootstrap, "--topic", topic,
            "--compression-codec", compression, "--reader-property", "parse.key=true",
            "--reader-property", "key.separator=:", stdin=text,
        )
        got = kafka.tool(
            "org.apache.kafka.tools.consumer.ConsoleConsumer", *bootstrap, "--topic", topic,
            "--partition", "0", "--offset", "earliest", "--max-messages", "5000",
            "--formatter-property", "print.key=true", "--formatter-property", "key.separator=:",
        )
        assert got == text, f"{compression}: contents"
    print("  Java console producer and consumer, each compression")


def create(kafka, bootstrap, topic, *words):
    kafka.tool(
        "org.apache.kafka.tools.TopicCommand", *bootstrap, "--create", "--topic", topic,
        "--partitions", "1", *words,
    )


def describe(kafka, bootstrap, topic):
    return kafka.tool(
        "org.apache.kafka.tools.TopicCommand", *bootstrap, "--describe", "--topic", topic
    )


def logger_tool(broker: Broker | Cluster, kafka: Kafka) -> None:
    """kafka-configs --entity-type broker-loggers."""

    def configs(*words: str) -> str:
        return kafka.tool("org.apache.kafka.tools.ConfigCommand", "--bootstrap-server", broker.bootstrap,
                          "--entity-type", "broker-loggers", "--entity-name", "1", *words)

    levels = dict(re.findall(r"^ +(\S+)=([A-Z]+) ", configs("--describe"), re.MULTILINE))
    assert "root" in levels, levels
    # One that inherits, whichever broker this is.
    logger = max(name for name in levels if "." in name and levels[name] == levels["root"])
    configs("--alter", "--add-config", f"{logger}=ERROR")
    assert f" {logger}=ERROR " in configs("--describe")
    configs("--alter", "--delete-config", logger)
    assert f" {logger}={levels['root']} " in configs("--describe")
    print("  kafka-configs for broker-loggers")


def admin_tools(broker, kafka):
    """kafka-topics, kafka-configs, kafka-get-offsets, kafka-delete-records."""
    bootstrap = ["--bootstrap-server", broker.bootstrap]
    topic = f"admin-{os.getpid()}"
    topics = "org.apache.kafka.tools.TopicCommand"
    configs = "org.apache.kafka.tools.ConfigCommand"
    kafka.tool(topics, *bootstrap, "--create", "--topic", topic, "--partitions", "3",
               "--config", "retention.ms=3600000")
    assert topic in kafka.tool(topics, *bootstrap, "--list").splitlines()
    text = describe(kafka, bootstrap, topic)
    assert "PartitionCount: 3" in text and "retention.ms=3600000" in text, text
    assert f"ReplicationFactor: {broker.nodes}" in text, text
    assert text.count("Leader: 1") == 3 // broker.nodes, text
    kafka.tool(topics, *bootstrap, "--alter", "--topic", topic, "--partitions", "5")
    deadline = time.time() + 10
    while "PartitionCount: 5" not in describe(kafka, bootstrap, topic):
        assert time.time() < deadline, "five partitions"

    of_topic = ["--entity-type", "topics", "--entity-name", topic]
    kafka.tool(configs, *bootstrap, "--alter", *of_topic,
               "--add-config", "max.message.bytes=2000000,cleanup.policy=[compact,delete]")
    text = kafka.tool(configs, *bootstrap, "--describe", *of_topic)
    for entry in ["max.message.bytes=2000000", "cleanup.policy=compact,delete", "retention.ms=3600000"]:
        assert entry in text, text
    kafka.tool(configs, *bootstrap, "--alter", *of_topic, "--delete-config", "retention.ms,cleanup.policy")
    text = kafka.tool(configs, *bootstrap, "--describe", *of_topic, "--all")
    assert "retention.ms=604800000" in text and "cleanup.policy=delete" in text, text
    text = kafka.tool(configs, *bootstrap, "--describe", "--entity-type", "brokers",
                      "--entity-name", "1", "--all")
    assert "num.partitions=" in text, text
    of_group = ["--entity-type", "groups", "--entity-name", topic]
    entry = "consumer.session.timeout.ms=55000"
    kafka.tool(configs, *bootstrap, "--alter", *of_group, "--add-config", entry)
    text = kafka.tool(configs, *bootstrap, "--describe", *of_group)
    assert f"DYNAMIC_GROUP_CONFIG:{entry}" in text, text

    sent = kafka.tool("org.apache.kafka.tools.ProducerPerformance", "--topic", topic,
                      "--num-records", "100000", "--record-size", "200", "--throughput", "-1",
                      *bootstrap, "--command-property", "acks=all")
    assert "100000 records sent" in sent, sent
    text = kafka.tool("org.apache.kafka.tools.GetOffsetShell", *bootstrap, "--topic", topic)
    ends = [int(line.split(":")[2]) for line in text.splitlines()]
    assert len(ends) == 5 and sum(ends) == 100000, text
    target = max(range(5), key=lambda partition: ends[partition])
    request = os.path.join(kafka.jars, f"delete-{os.getpid()}.json")
    with open(request, "w") as file:
        file.write('{"version":1,"partitions":[{"topic":"%s","partition":%d,"offset":5}]}' % (topic, target))
    text = kafka.tool("org.apache.kafka.tools.DeleteRecordsCommand", *bootstrap,
                      "--offset-json-file", request)
    os.remove(request)
    assert "low_watermark: 5" in text, text
    text = kafka.tool("org.apache.kafka.tools.GetOffsetShell", *bootstrap, "--topic", topic,
                      "--time", "earliest")
    assert f"{topic}:{target}:5" in text, text
    kafka.tool(topics, *bootstrap, "--delete", "--topic", topic)
    deadline = time.time() + 10
    while topic in kafka.tool(topics, *bootstrap, "--list").splitlines():
        assert time.time() < deadline, "the topic is gone"
    print("  kafka-topics, kafka-configs, kafka-producer-perf-test, kafka-get-offsets, kafka-delete-records")


def load_tools(broker, kafka):
    """kafka-verifiable-producer and -consumer, kafka-consumer-perf-test."""
    topic = f"load-{os.getpid()}"
    of_topic = ["--bootstrap-server", broker.bootstrap, "--topic", topic]
    create(kafka, of_topic[:2], topic)
    tools = "org.apache.kafka.tools"
    text = kafka.tool(f"{tools}.VerifiableProducer", *of_topic, "--max-messages", "5000", "--acks", "-1")
    sent = [event for event in map(json.loads, text.splitlines()) if event["name"] == "producer_send_success"]
    assert [event["offset"] for event in sent] == list(range(5000)), text[-1000:]
    text = kafka.tool(f"{tools}.VerifiableConsumer", *of_topic, "--group-id", topic,
                      "--max-messages", "5000", "--reset-policy", "earliest")
    events = [json.loads(line) for line in text.splitlines()]
    read = sum(event["count"] for event in events if event["name"] == "records_consumed")
    commits = [event for event in events if event["name"] == "offsets_committed"]
    assert read == 5000 and commits[-1]["offsets"][0]["offset"] == 5000, text[-1000:]
    assert all(event["success"] for event in commits), commits
    # Its default timeout of 10 s includes loading classes and joining the group.
    text = kafka.tool(f"{tools}.ConsumerPerformance", *of_topic, "--num-records", "5000", "--timeout", "60000")
    names, values = (line.split(", ") for line in text.splitlines()[:2])
    assert dict(zip(names, values)).get("data.consumed.in.nMsg") == "5000", text
    print("  kafka-verifiable-producer, kafka-verifiable-consumer, kafka-consumer-perf-test")
