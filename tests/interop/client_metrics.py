"""Subscriptions by kafka-client-metrics, and what Java and librdkafka then push."""

import contextlib
import json
import os
import re
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator

from broker import Broker
from clients import Python
from java import Kafka
from waiting import wait_for

TOPIC = "measured"
# For each client id: its software, and the pattern of a series that it has to push.
CLIENTS = {
    "java-producer": ("apache-kafka-java", r'producer_topic_record_send_total\{.*topic="measured"'),
    "java-consumer": ("apache-kafka-java", r"consumer_fetch_manager_records_consumed_total\{"),
    "rd-producer": ("confluent-kafka-python", r"producer_request_latency_avg\{"),
    "rd-consumer": ("confluent-kafka-python", r"consumer_coordinator_assigned_partitions\{"),
}


def pushes_are_exported(broker: Broker, kafka: Kafka) -> None:
    def tool(*words: str) -> str:
        return kafka.tool(
            "org.apache.kafka.tools.ClientMetricsCommand", "--bootstrap-server", broker.bootstrap, *words
        )

    def ringmain(*words: str) -> str:
        return subprocess.check_output(
            [broker.binary, *words, "--bootstrap", broker.bootstrap], text=True, timeout=60
        )

    software = "client_software_name=apache-kafka-java"
    tool(
        "--alter",
        "--name",
        "java",
        "--metrics",
        "org.apache.kafka.",
        "--interval",
        "500",
        "--match",
        software,
    )
    ringmain(
        "config", "client-metrics", "rd", "--metrics", "*", "--interval", "0.5", "--match", "client_id=rd-.*"
    )
    described = tool("--describe")
    assert all(it in described for it in [f"match={software}", "metrics=*", "interval.ms=500"]), described
    listed = json.loads(ringmain("config", "client-metrics", "--json"))
    assert listed[0] == {
        "name": "java",
        "metrics": ["org.apache.kafka."],
        "interval_ms": 500,
        "match": [software],
    }

    ringmain("topic", "create", TOPIC, "--partitions", "1")
    with running_clients(broker, kafka) as processes:
        wait_for(lambda: not missing(broker), lambda: missing(broker))
        page = get(broker, "/metrics")
        checked = subprocess.run(
            ["promtool", "check", "metrics"], input=page, capture_output=True, text=True, check=False
        )
        # 3 is for advice on style, such as units in Java's names.
        assert checked.returncode in (0, 3), checked.stderr
        dropped = re.findall(r"^ringmain_client_dropped_points_total\S+ (\d+)$", page, re.MULTILINE)
        assert dropped == ["0"] * 4, dropped

        tool("--delete", "--name", "java")
        ringmain("config", "client-metrics", "rd", "--delete")
        assert json.loads(ringmain("config", "client-metrics", "--json")) == []
        wait_for(lambda: "kafka_client_" not in get(broker, "/metrics"), "the series to end")
        # Each client has asked once more, and now waits five minutes. It goes on producing or fetching.
        wait_for(
            lambda: all(it["idle_seconds"] > 2 for it in clients(broker).values()),
            "the clients to fall silent",
        )
        assert [it.poll() for it in processes] == [None] * len(processes)
        refused = re.findall(
            r"^ringmain_request_errors_total\S+Telemetry\S+ [1-9]", get(broker, "/metrics"), re.MULTILINE
        )
        assert not refused, refused
    print(f"  kafka-client-metrics; {page.count(os.linesep + 'kafka_client_')} series of Java and librdkafka")


def get(broker: Broker, path: str) -> str:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://{broker.admin}{path}", timeout=30) as response:
        return response.read().decode()


def clients(broker: Broker) -> dict[str, dict]:
    return {it["client_id"]: it for it in json.loads(get(broker, "/v1/clients"))["items"]}


def missing(broker: Broker) -> list[str]:
    """What has not arrived yet."""
    lines, listed, absent = get(broker, "/metrics").splitlines(), clients(broker), []
    for client_id, (software, series) in CLIENTS.items():
        own = [it for it in lines if f'client_id="{client_id}"' in it]
        if not any(re.match(f"kafka_client_{series}", it) and float(it.split()[-1]) > 0 for it in own):
            absent.append(f"{series} of {client_id}")
        client = listed.get(client_id, {})
        if client.get("software_name") != software or not client.get("latency"):
            absent.append(f"the software and latency of {client_id} in {client}")
    return absent


@contextlib.contextmanager
def running_clients(broker: Broker, kafka: Kafka) -> Iterator[list[subprocess.Popen]]:
    python = Python(os.path.dirname(kafka.jars))
    common = ["--bootstrap-server", broker.bootstrap, "--topic", TOPIC, "--command-property"]
    load = ["--num-records", "1000000", "--throughput", "20", "--record-size", "10"]
    commands = [
        [
            *kafka.java,
            "org.apache.kafka.tools.ProducerPerformance",
            *load,
            *common,
            "client.id=java-producer",
        ],
        [*kafka.java, "org.apache.kafka.tools.consumer.ConsoleConsumer", *common, "client.id=java-consumer"],
        python.command(["confluent_metrics.py"]) + [broker.bootstrap, TOPIC],
    ]
    environment = os.environ | python.environment()
    with tempfile.TemporaryFile("w+") as log:
        processes = [
            subprocess.Popen(it, stdout=subprocess.DEVNULL, stderr=log, env=environment) for it in commands
        ]
        try:
            yield processes
        except Exception:
            log.seek(0)
            print(log.read()[-5000:])
            raise
        finally:
            for process in processes:
                process.kill()
                process.wait()
