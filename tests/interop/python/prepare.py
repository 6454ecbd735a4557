"""Writes the topic that `prepared.py` describes and waits until it is compacted.

usage: prepare.py BOOTSTRAP TOPIC [CASE_TO_OMIT]...
"""

import resource
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
    ResourceType,
)

from prepared import CASES, SEGMENT_BYTES
from waiting import PATIENCE_S, wait_for


def prepare(bootstrap, topic, *omitted):
    cases = [case for case in CASES if case.name not in omitted]
    admin = AdminClient({"bootstrap.servers": bootstrap})
    config = {
        "segment.bytes": str(SEGMENT_BYTES),
        "segment.ms": str(2**62),  # markers are years younger than the records
        "retention.ms": "-1",
        "min.cleanable.dirty.ratio": "0",
    }
    finish(admin.create_topics([NewTopic(topic, len(CASES), -1, config=config)]))
    with ThreadPoolExecutor(len(CASES)) as pool:
        list(pool.map(lambda case: write_case(bootstrap, topic, case), cases))
    starts = [TopicPartition(topic, case.partition, case.log_start) for case in cases if case.log_start]
    finish(admin.delete_records(starts))
    # Enabled last, so that one pass compacts everything and the segments do not depend on timing.
    policy = ConfigEntry("cleanup.policy", "compact", incremental_operation=AlterConfigOpType.SET)
    of_topic = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[policy])
    finish(admin.incremental_alter_configs([of_topic]))
    expected = {place for case in cases for place in case.expected(read_committed=False)}
    # Each attempt reads the whole topic, so this waits far longer than `patience_s`.
    wait_for(lambda: read_offsets(bootstrap, topic, cases) <= expected, "compaction", patience_s=20)


def finish(futures):
    for future in futures.values():
        future.result(PATIENCE_S)


def connect(bootstrap, topic, write):
    config = {
        "bootstrap.servers": bootstrap,
        "enable.idempotence": True,
        "max.in.flight": 1,  # a new partition may refuse the first request and accept a later one
        "batch.num.messages": 100,
        "linger.ms": 1000,  # batches are cut by count and by `flush`
        "log_level": 3,
    }
    if write.end:
        config["transactional.id"] = str(uuid.uuid4())
    producer = Producer(config)
    producer.list_topics(topic, PATIENCE_S)
    if write.end:
        producer.init_transactions(PATIENCE_S)
        producer.begin_transaction()
    return producer


def write_case(bootstrap, topic, case):
    # Connected ahead of use: librdkafka waits on a timer before it requests a producer id.
    with ThreadPoolExecutor(32) as pool:
        producers = list(pool.map(lambda write: connect(bootstrap, topic, write), case.writes))
    consumer = open_consumer(bootstrap)
    partition = TopicPartition(topic, case.partition)
    for producer, (write, records) in zip(producers, case.written(), strict=True):
        send(producer, topic, records)
        if write.end:
            getattr(producer, f"{write.end}_transaction")(PATIENCE_S)
            wait_for_marker(consumer, partition, max(records) + 1)
    consumer.close()


def send(producer, topic, records):
    offsets = []
    for record in records.values():
        producer.produce(
            topic, **record, on_delivery=lambda error, sent: offsets.append(error or sent.offset())
        )
    producer.flush(PATIENCE_S)
    assert offsets == list(records), f"offsets {offsets[:5]}, expected from {min(records)}"


def wait_for_marker(consumer, partition, offset):
    """A broker may write the marker after its EndTxn response."""
    wait_for(lambda: consumer.get_watermark_offsets(partition, PATIENCE_S)[1] > offset, "a marker")


def open_consumer(bootstrap):
    return Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": "prepare",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "isolation.level": "read_uncommitted",
            "fetch.wait.max.ms": 100,
        }
    )


def read_offsets(bootstrap, topic, cases):
    """Partition and offset of every record in the topic."""
    consumer = open_consumer(bootstrap)
    unread, found = {case.partition for case in cases}, set()
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in unread])
    while unread:
        message = consumer.poll(PATIENCE_S)
        assert message is not None, f"no progress in partitions {unread}"
        if message.error():
            assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
            unread.discard(message.partition())
        else:
            found.add((message.partition(), message.offset()))
    consumer.close()
    return found


if __name__ == "__main__":
    # The producers' sockets and pipes exceed the usual soft limit of 1,024 files.
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    prepare(*sys.argv[1:])
