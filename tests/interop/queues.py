"""Share groups through Kafka's share consumer and tools, librdkafka and franz-go.

Each client has a worker, with the arguments BOOTSTRAP TOPIC GROUP MODE DELIVERIES. It prints partition,
offset, delivery count and value of each delivery, and fails if an acknowledgement does. The modes:

implicit  leaves the acknowledgements to the client
explicit  does what the value says: RELEASE releases the first delivery and POISON each, REJECT rejects, RENEW
          renews and then accepts, and all else is accepted. Takes two records at a time, if the client can
hold      acknowledges nothing, and stays connected until its input ends

Two more modes take no DELIVERIES, run until they are killed, and go on after a failed acknowledgement. To
each line they add ACCEPT or RENEW, with FAILED- before it unless it was confirmed, and four times in
nanoseconds of CLOCK_MONOTONIC: the poll began, it returned, the acknowledgement began, and its result came.
They hold records for 20 ms, so faults meet locks:

drain     accepts each record
renew     takes ten records at a time, and renews each before it accepts it. Not librdkafka
"""

import os
import re
import subprocess
from collections import namedtuple

from clients import HERE, Go, Java, Python, prepare_topic
from groups import rows
from prepared import CASES
from waiting import wait_for

TOOLS = "org.apache.kafka.tools"
COMMAND = f"{TOOLS}.consumer.group.ShareGroupCommand"
WORKERS = {
    "java": (Java, "ShareWorker"),
    "librdkafka": (Python, "confluent_share.py"),
    "franz-go": (Go, "franzshare"),
}
SETTINGS = {
    "log.cleaner.backoff.ms": 200,
    "group.share.min.record.lock.duration.ms": 1000,
    "group.share.record.lock.duration.ms": 60_000,
}

Delivery = namedtuple("Delivery", "partition offset count value")


class Queues:
    def __init__(self, broker, kafka):
        self.bootstrap, self.kafka, self.target = broker.bootstrap, kafka, os.path.dirname(kafka.jars)

    def tool(self, name, *words):
        return self.kafka.tool(name, "--bootstrap-server", self.bootstrap, *words)

    def create(self, topic, partitions, *words):
        self.tool(
            f"{TOOLS}.TopicCommand", "--create", "--topic", topic, "--partitions", str(partitions), *words
        )

    def kcat(self, *words, stdin=None):
        return subprocess.check_output(
            ["kcat", "-b", self.bootstrap, *words], input=stdin, text=True, timeout=180
        )

    def produce(self, topic, values, partition=0):
        lines = "".join(f"{it}\n" for it in values)
        self.kcat("-P", "-t", topic, "-p", str(partition), "-X", "enable.idempotence=true", stdin=lines)

    def configure(self, group, *configs):
        words = ["--entity-type", "groups", "--entity-name", group, "--add-config"]
        configs = ",".join(["share.auto.offset.reset=earliest", *configs])
        self.tool(f"{TOOLS}.ConfigCommand", "--alter", *words, configs)

    def offsets(self, *groups):
        text = self.tool(COMMAND, "--describe", *(word for it in groups for word in ("--group", it)))
        return [row for row in rows(text) if row["GROUP"] in groups]

    def wait_lag(self, lag, *groups, partitions=3):
        """Kafka may know no lag for a partition without records."""
        found = []

        def is_reached():
            found[:] = self.offsets(*groups)
            lags = [int(row["LAG"]) for row in found if row["LAG"] != "-"]
            return len(lags) >= partitions * len(groups) and sum(lags) == lag

        # Each look starts a JVM.
        wait_for(is_reached, lambda: f"a lag of {lag}: {found}", patience_s=0.5)

    def worker(self, client, *words):
        """The arguments of `subprocess`."""
        language, program = WORKERS[client]
        runner = language(self.target)
        command = [*runner.command([program]), self.bootstrap, *map(str, words)]
        return {"args": command, "env": os.environ | runner.environment(), "text": True}

    def work(self, client, *words):
        lines = subprocess.check_output(**self.worker(client, *words), timeout=180).splitlines()
        return sorted(Delivery(*map(int, it[:3]), it[3]) for it in map(str.split, lines))


def unique(name):
    return f"queue-{name}-{os.getpid()}"


def explicit_acknowledgement(broker, kafka):
    """Accept, release, reject and renew, the record limit, the delivery limit and dead letters."""
    queues, group, letters = Queues(broker, kafka), unique("explicit"), f"dlq.{unique('explicit')}"
    queues.create(letters, 1, "--config", "errors.deadletterqueue.group.enable=true")
    queues.configure(
        group,
        "share.delivery.count.limit=3",
        f"errors.deadletterqueue.topic.name={letters}",
        "errors.deadletterqueue.copy.record.enable=true",
    )
    counts = {"ACCEPT": 1, "RELEASE": 2, "REJECT": 1, "RENEW": 1, "POISON": 3}
    expected = [
        (0, offset, count + 1, value) for offset, value in enumerate(counts) for count in range(counts[value])
    ]
    for client in WORKERS:
        queues.produce(unique(client), counts)
        got = queues.work(client, unique(client), group, "explicit", len(expected))
        assert got == expected, (client, got)
    queues.wait_lag(0, group)
    found = queues.kcat("-C", "-t", letters, "-c", str(2 * len(WORKERS)), "-f", r"%s %h\n").splitlines()
    for client in WORKERS:
        for value, offset in [("REJECT", 2), ("POISON", 4)]:
            headers = {
                "topic": unique(client),
                "offset": offset,
                "group": group,
                "delivery.count": counts[value],
            }
            parts = [f"{value} ", *(f"__dlq.errors.{name}={it}" for name, it in headers.items())]
            assert any(all(part in line for part in parts) for line in found), (parts, found)
    print(f"  {', '.join(WORKERS)}: explicit acknowledgement, the delivery limit, dead letters")


def lock_expiry(broker, kafka):
    """Each client gets a record that another member of its kind still holds."""
    queues, topic = Queues(broker, kafka), unique("expiry")
    queues.create(topic, 1)
    queues.produce(topic, ["late"])
    for client in WORKERS:
        group = unique(f"expiry-{client}")
        queues.configure(group, "share.record.lock.duration.ms=1000")
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen(**queues.worker(client, topic, group, "hold", 1), **pipes) as holder:
            assert holder.stdout.readline().split() == ["0", "0", "1", "late"], client
            queues.configure(group, "share.record.lock.duration.ms=60000")
            [got] = queues.work(client, topic, group, "implicit", 1)
            assert got.count > 1 and holder.poll() is None, (client, got)
    print(f"  {', '.join(WORKERS)}: lock expiry")


def gaps(broker, kafka):
    """Implicit acknowledgement at both isolation levels, on the topic of `prepared.py`."""
    queues, groups = Queues(broker, kafka), []
    topic = prepare_topic(broker.bootstrap, Python(queues.target), ())
    for level in ["read_committed", "read_uncommitted"]:
        records = {at: it for case in CASES for at, it in case.expected(level == "read_committed").items()}
        expected = sorted((*at, 1, record["value"]) for at, record in records.items())
        for client in WORKERS:
            groups.append(unique(f"{client}-{level}"))
            queues.configure(groups[-1], f"share.isolation.level={level}")
            got = queues.work(client, topic, groups[-1], "implicit", len(expected))
            assert got == expected, (client, level, sorted(it[:3] for it in set(got) ^ set(expected)))
    queues.wait_lag(0, *groups, partitions=len(CASES))
    print(f"  {', '.join(WORKERS)}: compacted logs, aborted transactions, a deleted prefix")


def share_tools(broker, kafka):
    """kafka-console-share-consumer, -share-groups, -share-consumer-perf-test, -groups and -features."""
    queues, name = Queues(broker, kafka), unique("tools")
    group, topic = ["--group", name], ["--topic", name]
    queues.create(name, 3)
    for partition in range(3):
        queues.produce(name, range(partition, 3000, 3), partition)
    queues.tool(COMMAND, "--reset-offsets", *group, *topic, "--to-earliest", "--execute")
    queues.wait_lag(3000, name)
    got = queues.tool(f"{TOOLS}.consumer.ConsoleShareConsumer", *topic, *group, "--max-messages", "3000")
    assert sorted(map(int, got.split())) == list(range(3000)), "contents"
    queues.wait_lag(0, name)
    [state] = rows(queues.tool(COMMAND, "--describe", "--state", *group))
    assert "Empty" in state.values(), state
    assert name in queues.tool(f"{TOOLS}.GroupsCommand", "--list", "--share").split()
    features = queues.tool(f"{TOOLS}.FeatureCommand", "describe")
    assert re.search(r"share\.version\s.*FinalizedVersionLevel: 2", features), features
    queues.tool(COMMAND, "--reset-offsets", *group, "--all-topics", "--to-earliest", "--execute")
    assert [row["START-OFFSET"] for row in queues.offsets(name)] == ["0"] * 3
    limits = ["--num-records", "3000", "--timeout", "60000"]
    report = queues.tool(f"{TOOLS}.ShareConsumerPerformance", *topic, *group, *limits)
    assert "3000" in report.splitlines()[-1].split(", "), report
    queues.wait_lag(0, name)
    queues.tool(COMMAND, "--delete-offsets", *group, *topic)
    queues.tool(COMMAND, "--delete", *group)
    assert name not in queues.tool(COMMAND, "--list").split()
    print("  kafka-console-share-consumer, -share-groups, -share-consumer-perf-test, -groups, -features")


def franz_go_tests(broker):
    """The share group tests in franz-go's own module."""
    variables = {"KGO_SEEDS": broker.bootstrap, "KGO_TEST_RF": str(broker.nodes), "CGO_ENABLED": "0"}
    done = subprocess.run(
        [
            "go",
            "test",
            "-v",
            "-count=1",
            "-vet=off",
            "-run=^TestShareGroup",
            "github.com/twmb/franz-go/pkg/kgo",
        ],
        cwd=os.path.join(HERE, "go"),
        env={"KGO_TEST_RECORDS": "50000", "KGO_LOG_LEVEL": "none"} | os.environ | variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    # They skip themselves on a broker without share groups.
    results = re.findall(r"^--- (\w+): (\w+)", done.stdout, re.MULTILINE)
    assert done.returncode == 0 and {it[0] for it in results} == {"PASS"}, done.stdout[-20000:]
    print(f"  franz-go: {', '.join(it[1] for it in results)}")
