"""A member of a share group, as `queues.py` describes it. librdkafka has no renewal and no record limit."""

import os
import sys

from confluent_kafka import AcknowledgeType, ShareConsumer


def acknowledgement(value, count):
    if value == "POISON" or (value, count) == ("RELEASE", 1):
        return AcknowledgeType.RELEASE
    return AcknowledgeType.REJECT if value == "REJECT" else AcknowledgeType.ACCEPT


bootstrap, topic, group, mode, left = *sys.argv[1:5], int(sys.argv[5])
config = {"bootstrap.servers": bootstrap, "group.id": group}
if mode == "explicit":
    config["share.acknowledgement.mode"] = mode
with ShareConsumer(config) as consumer:
    consumer.subscribe([topic])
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
