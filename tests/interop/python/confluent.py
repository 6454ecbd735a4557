"""confluent-kafka (librdkafka)."""

import sys

from confluent_kafka import (
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ConfigSource,
    NewPartitions,
    NewTopic,
    OffsetSpec,
    ResourceType,
)

from program import answer, bytes_of, headers_of, leaving, say_record

RETRIED = [
    KafkaError.ILLEGAL_GENERATION,
    KafkaError.REBALANCE_IN_PROGRESS,
    KafkaError.STALE_MEMBER_EPOCH,
]
TOPIC_CONFIG = ConfigSource.DYNAMIC_TOPIC_CONFIG.value


def only(futures):
    """The result of the only future of a dictionary."""
    return next(iter(futures.values())).result()


class Requests:
    def __init__(self, bootstrap):
        self.bootstrap = bootstrap
        self.admin = AdminClient({"bootstrap.servers": bootstrap})

    def create(self, topic, partitions, config):
        only(self.admin.create_topics([NewTopic(topic, partitions, -1, config=config)]))

    def produce(self, topic, records):
        for codec in dict.fromkeys(record["headers"]["codec"] for record in records):
            producer = Producer(
                {"bootstrap.servers": self.bootstrap, "compression.type": codec, "enable.idempotence": True}
            )
            failures = []
            for record in records:
                if record["headers"]["codec"] == codec:
                    producer.produce(
                        topic,
                        key=bytes_of(record["key"]),
                        value=bytes_of(record["value"]),
                        headers=headers_of(record),
                        partition=record["partition"],
                        timestamp=record["timestamp"],
                        on_delivery=lambda error, _: error and failures.append(error),
                    )
            left = producer.flush(30)
            assert not left and not failures, (left, failures[:1])

    def transact(self, id, topic, records, group, offsets, commit):
        producer = Producer({"bootstrap.servers": self.bootstrap, "transactional.id": id})
        producer.init_transactions()
        producer.begin_transaction()
        for record in records:
            producer.produce(
                topic,
                key=bytes_of(record["key"]),
                value=bytes_of(record["value"]),
                headers=headers_of(record),
                partition=record["partition"],
                timestamp=record["timestamp"],
            )
        reader = Consumer({"bootstrap.servers": self.bootstrap, "group.id": group})
        places = [TopicPartition(topic, int(partition), offset) for partition, offset in offsets.items()]
        producer.send_offsets_to_transaction(places, reader.consumer_group_metadata())
        reader.close()
        if commit:
            producer.commit_transaction()
        else:
            producer.flush()  # else they would never be sent
            producer.abort_transaction()

    def list(self):
        groups = self.admin.list_consumer_groups().result().valid
        return {"topics": list(self.admin.list_topics().topics), "groups": [it.group_id for it in groups]}

    def describe(self, topic, group, timestamp):
        partitions = self.admin.list_topics(topic).topics[topic].partitions

        def offsets(spec):
            places = {TopicPartition(topic, partition): spec for partition in partitions}
            found = self.admin.list_offsets(places)
            return {place.partition: it.result().offset for place, it in found.items()}

        config = only(self.admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic)]))
        description = only(self.admin.describe_consumer_groups([group]))
        committed = only(self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)]))
        return {
            "partitions": len(partitions),
            "config": {name: it.value for name, it in config.items() if it.source == TOPIC_CONFIG},
            "first": offsets(OffsetSpec.earliest()),
            "last": offsets(OffsetSpec.latest()),
            "at": offsets(OffsetSpec.for_timestamp(timestamp)),
            "state": description.state.name.capitalize(),
            "members": len(description.members),
            "committed": {it.partition: it.offset for it in committed.topic_partitions},
        }

    def alter(self, topic, partitions, config):
        only(self.admin.create_partitions([NewPartitions(topic, partitions)]))
        entries = [
            ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
            for name, value in config.items()
        ]
        resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=entries)
        only(self.admin.incremental_alter_configs([resource]))

    def rewind(self, topic, group):
        partitions = self.admin.list_topics(topic).topics[topic].partitions
        places = [TopicPartition(topic, partition, 0) for partition in partitions]
        only(self.admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, places)]))

    def delete(self, topic, group):
        only(self.admin.delete_consumer_groups([group]))
        only(self.admin.delete_topics([topic]))


def committed(consumer):
    """A cooperative member reads on during a rebalance, when the group takes no commits."""
    try:
        consumer.commit(asynchronous=False)
        return True
    except KafkaException as error:
        code = error.args[0].code()
        if code == KafkaError._NO_OFFSET:  # What was to be committed again went to another member.
            return True
        if code in RETRIED:
            return False
        raise


def consume(bootstrap, topic, group, assignor="range"):
    # KIP-848: the broker assigns, and says how often it wants to hear of members.
    classic = {"partition.assignment.strategy": assignor, "heartbeat.interval.ms": 500}
    consumer = Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": group,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            **({"group.protocol": "consumer"} if assignor == "consumer" else classic),
        }
    )
    consumer.subscribe([topic])
    stop = leaving()
    uncommitted = False
    while uncommitted or not stop.is_set():
        found = consumer.consume(500, timeout=0.2)
        for it in found:
            assert not it.error(), it.error()
            say_record(it.partition(), it.offset(), it.timestamp()[1], it.key(), it.value(), it.headers())
        if found or uncommitted:
            uncommitted = not committed(consumer)
    consumer.close()


if __name__ == "__main__":
    if len(sys.argv) == 2:
        answer(Requests(sys.argv[1]))
    else:
        consume(*sys.argv[1:])
