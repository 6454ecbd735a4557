"""A member of a share group. It releases or rejects the first delivery of a record with that value, and accepts the rest.

usage: confluent_share.py BOOTSTRAP TOPIC GROUP DELIVERIES
"""

import sys

from confluent_kafka import AcknowledgeType, ShareConsumer

bootstrap, topic, group, left = *sys.argv[1:4], int(sys.argv[4])
types = {"RELEASE:1": AcknowledgeType.RELEASE, "REJECT:1": AcknowledgeType.REJECT}
config = {"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"}
with ShareConsumer(config) as consumer:
    consumer.subscribe([topic])
    while left > 0:
        for message in consumer.poll(1):
            assert message.error() is None, message.error()
            delivery = f"{message.value().decode()}:{message.delivery_count()}"
            consumer.acknowledge(message, types.get(delivery, AcknowledgeType.ACCEPT))
            print(delivery)
            left -= 1
        errors = consumer.commit_sync()
        assert not any(errors.values()), errors
