// kafkajs on secured listeners. See `secured/programs.py`.

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import kafkajs from "kafkajs";

import { say } from "./program.js";

function open(login) {
  const keystore = login.keystore ? readFileSync(login.keystore) : undefined;
  const ssl = {
    ca: readFileSync(login.authority),
    cert: keystore,
    key: keystore,
    minVersion: login.tls,
    maxVersion: login.tls,
  };
  const sasl = {
    mechanism: login.mechanism.toLowerCase(),
    username: login.user,
    password: login.password,
    oauthBearerProvider: async () => ({ value: login.password }),
  };
  return new kafkajs.Kafka({
    brokers: [login.bootstrap],
    ssl: login.tls ? ssl : undefined,
    sasl: login.mechanism ? sasl : undefined,
    connectionTimeout: 30000,
    reauthenticationThreshold: 1000,
    retry: { initialRetryTime: 50, retries: 4 },
    logLevel: kafkajs.logLevel.NOTHING,
  });
}

async function exchange({ login, topic, group, values, pause_ms }) {
  const kafka = open(login);
  const producer = kafka.producer();
  const consumer = kafka.consumer({ groupId: group, maxWaitTimeInMs: 50 });
  try {
    await producer.connect();
    for (const value of values) {
      await producer.send({ topic, messages: [{ value }] });
      await sleep(pause_ms);
    }
    await consumer.connect();
    await consumer.subscribe({ topic, fromBeginning: true });
    const read = [];
    await new Promise((resolve, reject) => {
      consumer.on(consumer.events.CRASH, ({ payload }) => {
        if (!payload.restart) reject(payload.error);
      });
      const eachMessage = async ({ message }) => {
        read.push(message.value.toString());
        if (read.at(-1) === values.at(-1)) resolve();
      };
      consumer.run({ eachMessage }).catch(reject);
    });
    return { values: read };
  } catch (error) {
    return { error: `${error} ${error.type ?? ""}; ${error.cause ?? ""}` };
  } finally {
    await producer.disconnect();
    await consumer.disconnect();
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  say(await exchange(JSON.parse(line)));
}
