import type { Cluster } from "./cluster";
import { run, start } from "./processes";

/** Becomes an element with the class `injected` if the page ever parses it. */
export const markup = (place: string) => `"><img class=injected src=x onerror=alert(1)><b class=injected>${place}</b>`;

export const MARKUP_GROUP = `../${markup("group")}?a=1&b#%zz`;
export const LONG_TOPIC = `telemetry.${"very-long-name.".repeat(15)}v1`;
export const EXACT_JSON = '{"id":12345678901234567890,"price":1.10,"2":[],"1":{},"id":"\\"twice\\""}';

export const kcat = (cluster: Cluster, args: string[], input?: string | Buffer) =>
  run("kcat", ["-b", cluster.bootstrap, ...args], input);

function background(cluster: Cluster, args: string[]) {
  const child = start("kcat", ["-b", cluster.bootstrap, ...args]);
  child.stdout.resume();
  child.stderr.resume();
  return child;
}

function order(id: number): string {
  const value = {
    order: id,
    status: ["placed", "paid", "shipped"][id % 3],
    total: (id % 9000) / 100,
    gift: id % 7 === 0,
  };
  return `customer-${id % 997}\t${JSON.stringify(value)}\n`;
}

/** Produces in waves, so that the charts have a shape. */
function produceForever(cluster: Cluster, topic: string, perSecond: number, periodMs: number): void {
  const { stdin } = background(cluster, ["-P", "-E", "-t", topic, "-K", "\t", "-X", "linger.ms=100"]);
  let next = 0;
  setInterval(() => {
    const length = Math.round((perSecond / 4) * (1 + 0.7 * Math.sin((2 * Math.PI * Date.now()) / periodMs)));
    if (stdin.writable && !stdin.writableNeedDrain) stdin.write(Array.from({ length }, () => order(next++)).join(""));
  }, 250).unref();
}

const COMMIT_OFTEN = ["-X", "auto.offset.reset=earliest", "-X", "auto.commit.interval.ms=1000"];

/** Creates the topics, records and groups that the steps expect, and keeps kcat producing and consuming. */
export async function startWorkload(cluster: Cluster): Promise<void> {
  const topics = { orders: 6, payments: 3, samples: 1, invoices: 1, [LONG_TOPIC]: 1 };
  await Promise.all(
    Object.entries(topics).map(([name, count]) => cluster.ringmain("topic", "create", name, "-p", `${count}`)),
  );
  produceForever(cluster, "orders", 2000, 37_000);
  produceForever(cluster, "payments", 500, 23_000);
  background(cluster, ["-G", "shipping", "-E", ...COMMIT_OFTEN, "-X", "client.id=shipping-1", "orders"]);
  background(cluster, ["-G", MARKUP_GROUP, "-E", ...COMMIT_OFTEN, "-X", `client.id=${markup("client")}`, "payments"]);

  const samples = Buffer.concat([
    Buffer.from(`${markup("key")}\t${markup("value")}\nexact\t${EXACT_JSON}\nbidi\tpay \u202eevil\u001b[0m\n`),
    Buffer.from("binary\t\xff\x01\xfe\n", "latin1"),
    Buffer.from(`large\t${"x".repeat(100_000)}\ngone\t\n`),
  ]);
  await Promise.all([
    kcat(cluster, ["-P", "-t", "samples", "-K", "\t", "-Z", "-H", `<i>name</i>=${markup("header")}`], samples),
    produceInvoices(cluster, 120),
  ]);
  await kcat(cluster, ["-G", "billing", ...COMMIT_OFTEN, "-e", "invoices"]);
  await produceInvoices(cluster, 30);
}

export function produceInvoices(cluster: Cluster, length: number): Promise<string> {
  return kcat(cluster, ["-P", "-t", "invoices"], Array.from({ length }, (_, index) => `invoice ${index}\n`).join(""));
}
