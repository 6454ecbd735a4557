import assert from "node:assert/strict";
import { eventually } from "../support/processes";
import type { Steps } from "../support/step";
import { pushGauge } from "../support/wire";
import { markup } from "../support/workload";

export const clients: Steps = {
  async "the clients of all nodes are listed with their own latency"(tab, cluster) {
    await tab.go("/clients");
    await tab.see("ringmain config client-metrics all");
    await tab.screenshot("clients-empty");
    await cluster.ringmain("config", "client-metrics", "all", "--metrics", "*");
    await tab.see("No client has reported");
    const ids = ["checkout", markup("client"), "shipping"];
    for (const [index, { port }] of cluster.nodes.entries())
      await pushGauge(port, ids[index] ?? "", "org.apache.kafka.producer.request.latency.avg", 2.5 * (index + 1));
    await tab.see("7.5 ms", tab.rows("Clients").filter({ hasText: "shipping" }));
    await tab.click("Latency");
    await eventually(async () => assert.match(await tab.rows("Clients").last().innerText(), /checkout/));
    await tab.see("3 clients");
    await tab.screenshot("clients");
    await cluster.ringmain("config", "client-metrics", "all", "--delete");
    await tab.see("No subscription to client metrics");
  },
};
