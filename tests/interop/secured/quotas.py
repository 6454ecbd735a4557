"""Quotas set by kafka-configs. Times have only lower bounds, so a slow machine cannot fail them."""

import contextlib
import socket
import time

from secured.probes import answers_request
from secured.programs import JavaSession, Login, unique
from secured.servers import QUOTA_BURST_SECONDS
from waiting import wait_for

RATE = 50_000
RECORD_BYTES = 10_000
# What the load would take without a burst.
LOAD_SECONDS = QUOTA_BURST_SECONDS + 3
# The last request is not waited for, and Kafka's sliding window is coarse.
SECONDS_MIN = 1.5
BYTE_RATES = f"producer_byte_rate={RATE},consumer_byte_rate={RATE}"


def load(java: JavaSession, login: Login, client: str, is_throttled: bool) -> None:
    request = {"topic": "app-quotas", "client": client, "count": LOAD_SECONDS * RATE // RECORD_BYTES}
    produced = java.ask("produce", login, bytes=RECORD_BYTES, **request)
    consumed = java.ask("consume", login, group=unique("app"), **request)
    for answer, metric in ((produced, "produce-throttle-time-max"), (consumed, "fetch-throttle-time-max")):
        assert (answer[metric] > 0) == is_throttled, f"{login} with client id {client}: {answer}"
        assert not is_throttled or answer["seconds"] >= SECONDS_MIN, f"{login} is too fast: {answer}"


def by_user(java: JavaSession) -> None:
    java.tool("kafka-configs", f"--alter --entity-type users --entity-name slow --add-config {BYTE_RATES}")
    load(java, Login(), "any", is_throttled=False)
    load(java, Login(user="slow"), "any", is_throttled=True)


def by_client_id(java: JavaSession) -> None:
    entity = "--entity-type clients --entity-name limited"
    java.tool("kafka-configs", f"--alter {entity} --add-config {BYTE_RATES}")
    java.wait_tool("kafka-configs", f"--describe {entity}", (f"producer_byte_rate={RATE}.0",))
    load(java, Login(), "limited", is_throttled=True)
    java.tool("kafka-configs", f"--alter {entity} --delete-config producer_byte_rate,consumer_byte_rate")
    java.wait_tool("kafka-configs", f"--describe {entity}", absent=("byte_rate",))
    load(java, Login(), "limited", is_throttled=False)


def by_request_time(java: JavaSession) -> None:
    entity = "--entity-type users --entity-name app --entity-type clients --entity-name busy"
    java.tool("kafka-configs", f"--alter {entity} --add-config request_percentage=0.05")
    java.wait_tool("kafka-configs", f"--describe {entity}", ("request_percentage=0.05",))

    def is_throttled() -> bool:
        answer = java.ask("produce", Login(), topic="app-quotas", client="busy", count=10, bytes=RECORD_BYTES)
        return answer["produce-throttle-time-max"] > 0

    wait_for(is_throttled, "throttling by request time", patience_s=2)


def by_address(java: JavaSession) -> None:
    servers, rate = java.servers, 5
    source = f"{servers.subnet}.200"
    entity = f"--entity-type ips --entity-name {source}"
    java.tool("kafka-configs", f"--alter {entity} --add-config connection_creation_rate={rate}")
    java.wait_tool("kafka-configs", f"--describe {entity}", (f"connection_creation_rate={rate}",))

    def is_served() -> bool:
        address = servers.address("SASL_PLAINTEXT")
        with contextlib.suppress(OSError), socket.create_connection(address, 30, (source, 0)) as stream:
            return answers_request(stream)
        return False

    started = time.monotonic()
    for _ in range(rate * LOAD_SECONDS):
        wait_for(is_served, "a connection within the quota", patience_s=10)
    seconds = time.monotonic() - started
    assert seconds >= SECONDS_MIN, f"{rate * LOAD_SECONDS} connections in {seconds:.1f} s at {rate} a second"
