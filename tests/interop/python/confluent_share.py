"""A member of a share group, as `queues.py` describes it. librdkafka has no renewal and no record limit."""

import os
import sys
import time

from confluent_kafka import AcknowledgeType, ShareConsumer


def acknowledgement(value, count):
    if value == "POISON" or (value, count) == ("RELEASE", 1):
        return AcknowledgeType.RELEASE
    return AcknowledgeType.REJECT if value == "REJECT" else AcknowledgeType.ACCEPT


def drain(consumer):
    while True:
        polled_at = time.monotonic_ns()
        messages = consumer.poll(1)
        received_at = time.monotonic_ns()
        time.sleep(0.02)
        sent_at = time.monotonic_ns()
        for message in messages:
            assert message.error() is None, message.error()
            consumer.acknowledge(message, AcknowledgeType.ACCEPT)
        errors = consumer.commit_sync()
        answered_at = time.monotonic_ns()
        if any(errors.values()):
            print(errors, file=sys.stderr)
        confirmed = {it.partition for it, error in errors.items() if not error}
        for it in messages:
            delivery = it.partition(), it.offset(), it.delivery_count(), it.value().decode()
            result = "ACCEPT" if it.partition() in confirmed else "FAILED-ACCEPT"
            print(*delivery, result, polled_at, received_at, sent_at, answered_at, flush=True)


bootstrap, topic, group, mode = sys.argv[1:5]
config = {"bootstrap.servers": bootstrap, "group.id": group}
if mode in ("explicit", "drain"):
    config["share.acknowledgement.mode"] = mode
with ShareConsumer(config) as consumer:
    consumer.subscribe([topic])
    if mode == "drain":
        drain(consumer)
    left = int(sys.argv[5])
    while left > 0:
        for message in consumer.poll(1):
            assert message.error() is None, message.error()
            value, count = message.value().decode(), message.delivery_count()
            print(message.partition(), message.offset(), count, value, flush=True)
            left -= 1
            if mode == "explicit":
                consumer.acknowledge(message, acknowledgement(value, count))
        if mode == "hold" and left <= 0:
            sys.stdin.read()
            os._exit(0)
        errors = consumer.commit_sync()
        assert not any(errors.values()), errors
