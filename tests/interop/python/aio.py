"""aiokafka."""

import asyncio
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewPartitions, NewTopic
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType

from program import answer, bytes_of, headers_of, leaving, say_record

TOPIC_CONFIG = 1  # the source of a value that was set for the topic


class Requests:
    def __init__(self, bootstrap):
        self.bootstrap = bootstrap
        self.admin = None

    async def create(self, topic, partitions, config):
        self.admin = AIOKafkaAdminClient(bootstrap_servers=self.bootstrap)
        await self.admin.start()
        # aiokafka cannot ask for the default replication factor.
        replicas = len((await self.admin.describe_cluster())["brokers"])
        answer = await self.admin.create_topics([NewTopic(topic, partitions, replicas, topic_configs=config)])
        assert answer.topic_errors[0][1] == 0, answer

    async def produce(self, topic, records):
        for codec in dict.fromkeys(record["headers"]["codec"] for record in records):
            compression = None if codec == "none" else codec
            async with AIOKafkaProducer(
                bootstrap_servers=self.bootstrap, compression_type=compression, enable_idempotence=True
            ) as producer:
                sent = [
                    await producer.send(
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
                await asyncio.gather(*sent)

    async def transact(self, id, topic, records, group, offsets, commit):
        async with AIOKafkaProducer(bootstrap_servers=self.bootstrap, transactional_id=id) as producer:
            await producer.begin_transaction()
            sent = [
                await producer.send(
                    topic,
                    key=bytes_of(record["key"]),
                    value=bytes_of(record["value"]),
                    headers=headers_of(record),
                    partition=record["partition"],
                    timestamp_ms=record["timestamp"],
                )
                for record in records
            ]
            await asyncio.gather(*sent)
            places = {TopicPartition(topic, int(partition)): offset for partition, offset in offsets.items()}
            await producer.send_offsets_to_transaction(places, group)
            await (producer.commit_transaction() if commit else producer.abort_transaction())

    async def list(self):
        groups = [name for name, _ in await self.admin.list_consumer_groups()]
        return {"topics": await self.admin.list_topics(), "groups": groups}

    async def describe(self, topic, group, timestamp):
        partitions = [it["partition"] for it in (await self.admin.describe_topics([topic]))[0]["partitions"]]
        places = [TopicPartition(topic, partition) for partition in partitions]
        async with AIOKafkaConsumer(bootstrap_servers=self.bootstrap) as consumer:
            first = await consumer.beginning_offsets(places)
            last = await consumer.end_offsets(places)
            at = await consumer.offsets_for_times(dict.fromkeys(places, timestamp))
        [answer] = await self.admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)])
        config = answer.resources[0][4]
        [answer] = await self.admin.describe_consumer_groups([group])
        _, _, state, _, _, members, *_ = answer.groups[0]
        committed = await self.admin.list_consumer_group_offsets(group)
        return {
            "partitions": len(partitions),
            "config": {name: value for name, value, _, source, *_ in config if source == TOPIC_CONFIG},
            "first": {place.partition: offset for place, offset in first.items()},
            "last": {place.partition: offset for place, offset in last.items()},
            "at": {place.partition: it.offset for place, it in at.items() if it},
            "state": state,
            "members": len(members),
            "committed": {place.partition: it.offset for place, it in committed.items()},
        }

    async def alter(self, topic, partitions, config):
        answer = await self.admin.create_partitions({topic: NewPartitions(partitions)})
        assert answer.topic_errors[0][1] == 0, answer
        resource = ConfigResource(ConfigResourceType.TOPIC, topic, config)
        [answer] = await self.admin.alter_configs([resource])
        assert answer.resources[0][0] == 0, answer

    async def rewind(self, topic, group):
        """The client has no call for it: a consumer without a subscription commits."""
        committed = await self.admin.list_consumer_group_offsets(group)
        async with AIOKafkaConsumer(
            bootstrap_servers=self.bootstrap, group_id=group, enable_auto_commit=False
        ) as consumer:
            consumer.assign(list(committed))
            await consumer.commit(dict.fromkeys(committed, 0))

    async def delete(self, topic, group):
        answer = await self.admin.delete_topics([topic])
        assert answer.topic_error_codes[0][1] == 0, answer


async def consume(bootstrap, topic, group):
    stop = leaving()
    async with AIOKafkaConsumer(
        topic,
        bootstrap_servers=bootstrap,
        group_id=group,
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        heartbeat_interval_ms=500,
        isolation_level="read_committed",
    ) as consumer:
        while not stop.is_set():
            found = await consumer.getmany(timeout_ms=200)
            for it in [record for records in found.values() for record in records]:
                say_record(it.partition, it.offset, it.timestamp, it.key, it.value, it.headers)
            if found:
                await consumer.commit()


if __name__ == "__main__":
    with asyncio.Runner() as runner:
        if len(sys.argv) == 2:
            answer(Requests(sys.argv[1]), runner.run)
        else:
            runner.run(consume(*sys.argv[1:]))
