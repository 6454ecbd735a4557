"""kafka-python."""

import sys

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, OffsetSpec, TopicPartition
from kafka.admin import ConfigResource

from program import answer, bytes_of, headers_of, leaving, say_record


class Requests:
    def __init__(self, bootstrap):
        self.bootstrap = bootstrap
        self.admin = KafkaAdminClient(bootstrap_servers=bootstrap)

    def create(self, topic, partitions, config):
        self.admin.create_topics({topic: {"num_partitions": partitions, "configs": config}})

    def produce(self, topic, records):
        for codec in dict.fromkeys(record["headers"]["codec"] for record in records):
            producer = KafkaProducer(
                bootstrap_servers=self.bootstrap, compression_type=None if codec == "none" else codec
            )
            sent = [
                producer.send(
                    topic,
                    key=bytes_of(record["key"]),
                    value=bytes_of(record["value"]),
                    headers=headers_of(record),
                    partition=record["partition"],
                    timestamp_ms=record["timestamp"],
                )
                for record in records
                if record["headers"]["codec"] == codec
            ]
            for future in sent:
                future.get(timeout=30)
            producer.close()

    def list(self):
        groups = [group["group_id"] for group in self.admin.list_groups()]
        return {"topics": self.admin.list_topics(), "groups": groups}

    def describe(self, topic, group, timestamp):
        partitions = [it["partition_index"] for it in self.admin.describe_topics([topic])[0]["partitions"]]

        def offsets(spec):
            places = {TopicPartition(topic, partition): spec for partition in partitions}
            found = self.admin.list_partition_offsets(places)
            return {place.partition: it.offset for place, it in found.items()}

        config = self.admin.describe_configs([ConfigResource("TOPIC", topic)])["topic"][topic]
        description = self.admin.describe_groups([group])[group]
        committed = self.admin.list_group_offsets([group])[group]
        return {
            "partitions": len(partitions),
            "config": {name: it["value"] for name, it in config.items()},
            "first": offsets(OffsetSpec.EARLIEST),
            "last": offsets(OffsetSpec.LATEST),
            "at": offsets(timestamp),
            "state": description["group_state"],
            "members": len(description["members"]),
            "committed": {place.partition: it.offset for place, it in committed.items()},
        }

    def alter(self, topic, partitions, config):
        self.admin.create_partitions({topic: partitions})
        self.admin.alter_configs([ConfigResource("TOPIC", topic, config)])

    def rewind(self, topic, group):
        committed = self.admin.list_group_offsets([group])[group]
        self.admin.reset_group_offsets(group, dict.fromkeys(committed, OffsetSpec.EARLIEST))

    def delete(self, topic, group):
        self.admin.delete_groups([group])
        self.admin.delete_topics([topic])


def consume(bootstrap, topic, group):
    consumer = KafkaConsumer(
        topic,
        bootstrap_servers=bootstrap,
        group_id=group,
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        heartbeat_interval_ms=500,
        isolation_level="read_committed",
    )
    stop = leaving()
    while not stop.is_set():
        found = consumer.poll(timeout_ms=200)
        for it in [record for records in found.values() for record in records]:
            say_record(it.partition, it.offset, it.timestamp, it.key, it.value, it.headers)
        if found:
            consumer.commit()
    consumer.close()


if __name__ == "__main__":
    if len(sys.argv) == 2:
        answer(Requests(sys.argv[1]))
    else:
        consume(*sys.argv[1:])
