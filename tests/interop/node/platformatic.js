// @platformatic/kafka.

import { setTimeout as sleep } from "node:timers/promises";

import {
  Admin,
  ConfigResourceTypes,
  Consumer,
  IncrementalAlterConfigOperationTypes,
  ListOffsetTimestamps,
  Producer,
  stringDeserializers,
  stringSerializers,
} from "@platformatic/kafka";

import { byCodec, offsets, run, say } from "./program.js";

const TOPIC_CONFIG = 1; // the source of a value that was set for the topic
const options = (bootstrap) => ({
  clientId: "interop",
  bootstrapBrokers: [bootstrap],
});

async function connect(bootstrap) {
  const admin = new Admin(options(bootstrap));

  async function partitionsOf(topic) {
    const metadata = await admin.metadata({
      topics: [topic],
      forceUpdate: true,
    });
    return [...metadata.topics.get(topic).partitions.keys()];
  }

  async function listOffsets(topic, timestamp) {
    const partitions = (await partitionsOf(topic)).map((partitionIndex) => ({
      partitionIndex,
      timestamp,
    }));
    const [found] = await admin.listOffsets({
      topics: [{ name: topic, partitions }],
    });
    return offsets(found.partitions, (it) => it.offset);
  }

  return {
    async create({ topic, partitions, config }) {
      const configs = Object.entries(config).map(([name, value]) => ({
        name,
        value,
      }));
      await admin.createTopics({
        topics: [topic],
        partitions,
        replicas: -1,
        configs,
      });
    },

    async produce({ topic, records }) {
      const producer = new Producer({
        ...options(bootstrap),
        serializers: stringSerializers,
        idempotent: true,
      });
      for (const [compression, batch] of byCodec(records)) {
        const messages = batch.map((it) => ({
          ...it,
          topic,
          timestamp: BigInt(it.timestamp),
          key: it.key ?? undefined,
          value: it.value ?? undefined,
        }));
        await producer.send({ messages, compression });
      }
      await producer.close();
    },

    async list() {
      return {
        topics: await admin.listTopics(),
        groups: [...(await admin.listGroups()).keys()],
      };
    },

    async describe({ topic, group, timestamp }) {
      const resources = [
        { resourceType: ConfigResourceTypes.TOPIC, resourceName: topic },
      ];
      const [{ configs }] = await admin.describeConfigs({ resources });
      const set = configs.filter((it) => it.configSource === TOPIC_CONFIG);
      const described = (await admin.describeGroups({ groups: [group] })).get(
        group,
      );
      const [committed] = await admin.listConsumerGroupOffsets({
        groups: [group],
      });
      return {
        partitions: (await partitionsOf(topic)).length,
        config: Object.fromEntries(set.map((it) => [it.name, it.value])),
        first: await listOffsets(topic, ListOffsetTimestamps.EARLIEST),
        last: await listOffsets(topic, ListOffsetTimestamps.LATEST),
        at: await listOffsets(topic, BigInt(timestamp)),
        state: described.state[0] + described.state.slice(1).toLowerCase(),
        members: described.members.size,
        committed: offsets(
          committed.topics[0].partitions,
          (it) => it.committedOffset,
        ),
      };
    },

    async alter({ topic, partitions, config }) {
      await admin.createPartitions({
        topics: [{ name: topic, count: partitions, assignments: null }],
      });
      const configs = Object.entries(config).map(([name, value]) => ({
        name,
        value,
        configOperation: IncrementalAlterConfigOperationTypes.SET,
      }));
      const resources = [
        {
          resourceType: ConfigResourceTypes.TOPIC,
          resourceName: topic,
          configs,
        },
      ];
      await admin.incrementalAlterConfigs({ resources });
    },

    async rewind({ topic, group }) {
      const partitionOffsets = (await partitionsOf(topic)).map((partition) => ({
        partition,
        offset: 0n,
      }));
      await admin.alterConsumerGroupOffsets({
        groupId: group,
        topics: [{ name: topic, partitionOffsets }],
      });
    },

    async delete({ topic, group }) {
      await admin.deleteGroups({ groups: [group] });
      await admin.deleteTopics({ topics: [topic] });
    },

    close: () => admin.close(),
  };
}

/** A rebalance makes commits fail; what was not committed is then read again. */
async function commit(messages) {
  const lasts = [...messages.values()];
  messages.clear();
  for (const last of lasts) {
    try {
      await last.commit();
    } catch (error) {
      if (!error.findBy("needsRejoin", true)) {
        throw error;
      }
    }
  }
}

async function consume(bootstrap, topic, group) {
  const consumer = new Consumer({
    ...options(bootstrap),
    groupId: group,
    deserializers: stringDeserializers,
    heartbeatInterval: 500,
    maxWaitTime: 500,
    autocommit: false,
  });
  const uncommitted = new Map(); // the last message of each partition
  consumer.on("consumer:group:join", () => uncommitted.clear());
  const stream = await consumer.consume({
    topics: [topic],
    mode: "committed",
    fallbackMode: "earliest",
  });
  stream.on("data", (message) => {
    say({
      partition: message.partition,
      offset: Number(message.offset),
      timestamp: Number(message.timestamp),
      key: message.key ?? null,
      value: message.value ?? null,
      headers: Object.fromEntries(message.headers),
    });
    uncommitted.set(message.partition, message);
  });
  let leaving = false;
  async function commitOften() {
    while (!leaving) {
      await commit(uncommitted);
      await sleep(100);
    }
  }
  const committing = commitOften();
  return async () => {
    leaving = true;
    await committing;
    await stream.close();
    await commit(uncommitted);
    await consumer.close();
  };
}

await run(connect, consume);
