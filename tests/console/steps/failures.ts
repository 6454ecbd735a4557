import assert from "node:assert/strict";
import type { Overview } from "../../../src/http/console/web/src/types";
import { eventually } from "../support/processes";
import type { Steps } from "../support/step";
import { kcat } from "../support/workload";
import { confirmEmptying, produce } from "./export";

export const failures: Steps = {
  async "with a node killed, the pages say so and go on working"(tab, cluster) {
    // Each node has the only copy of one partition.
    await cluster.ringmain("topic", "create", "spread", "-p", "3", "-r", "1", "--config", "min.insync.replicas=1");
    await produce(
      cluster,
      "spread",
      [0, 1, 2].map((partition) => JSON.stringify({ partition, value: "v" })).join("\n"),
    );
    // Two of its partitions can be repaired.
    await cluster.ringmain("topic", "create", "pairs", "-p", "3", "-r", "2", "--config", "min.insync.replicas=1");
    for (const partition of ["0", "1", "2"])
      await kcat(cluster, ["-P", "-t", "pairs", "-p", partition], `${"x".repeat(99_999)}\n`.repeat(60));
    await tab.go("/");
    await tab.see("3 of 3");
    cluster.nodes[2]?.kill();
    await tab.see("2 of 3");
    await tab.see("Fenced", tab.rows("Nodes").last());
    await tab.see(/node 3/i, tab.page.getByRole("region", { name: "Problems" }));
    await tab.screenshot("overview-degraded");

    await tab.follow("Node 3");
    await tab.see("Could not load this");
    await tab.screenshot("node-down");

    await tab.go("/cores");
    await tab.see("No data from this node", tab.page.getByRole("region", { name: "Node 3" }));
    await tab.see("Core 0", tab.page.getByRole("region", { name: "Node 2" }));
    await tab.screenshot("cores-degraded");
    await tab.go("/topics");
    await tab.see("6 under-replicated");
    await tab.follow("orders");
    await tab.see("Under-replicated", tab.rows("Partitions"));
    await tab.screenshot("topic-degraded");
    await tab.follow("Records");
    await tab.see("customer-");
    await tab.go("/groups");
    await tab.see("3 groups");
    await tab.go("/transactions");
    await tab.see("No hanging transactions");
    await tab.go("/reassignments");
    await tab.see("No replica is moving");
  },

  async "emptying a topic names the partitions that it could not empty"(tab, cluster) {
    await tab.go("/topics/spread");
    await tab.see("3 partitions · 1 replica");
    await confirmEmptying(tab, "spread");
    await tab.see(/only partly emptied: deleted 2 records, but 1 partition may still have records/, tab.dialog);
    await tab.click("Cancel");
    await cluster.ringmain("topic", "delete", "spread");
  },

  async "automatic moves show their goal, what remains and what blocks them"(tab, cluster) {
    const timeout = "ringmain.rebalance.node.timeout.ms";
    await cluster.ringmain("config", "set", "ringmain.rebalance.throttled.rate=1024", `${timeout}=5000`);
    await tab.go("/reassignments");
    await tab.see("Dead node", tab.rows("Reassignments").filter({ hasText: "pairs" }));
    await tab.see(/It has [\d.]+ MiB of [12] partitions? to copy, in about/);
    const problems = tab.page.getByRole("region", { name: "Problems" });
    await tab.see(/on node 3 cannot be rebuilt: every other node has a replica already/, problems);
    await tab.screenshot("automatic-moves");
    await cluster.ringmain("cluster", "reassignments", "--pause");
    await tab.see("Automatic repair waits, because it is paused", problems);
    await cluster.ringmain("config", "set", "ringmain.rebalance.mode=off", "ringmain.rebalance.paused=false");
    await tab.see("Automatic moves are off");
    await tab.see("No replica is moving");
    await cluster.ringmain("topic", "delete", "pairs");
  },

  async "charts mark the time for which a node is down, or has lost its history"(tab, cluster) {
    const chart = (name: string) => tab.page.getByRole("region", { name, exact: true });
    const marked = /No data from .*nodes? [\d–, ]*3 from \d\d:\d\d:\d\d to /;
    await tab.go("/topics/orders?tab=throughput");
    for (const name of ["Throughput", "Records produced"]) await tab.see(marked, chart(name));

    cluster.nodes[2]?.restart();
    await eventually(async () => {
      const { history } = await tab.api<Overview>("/v1/overview?window_seconds=300");
      const [lost] = history.missing.filter((it) => it.node_id === 3);
      assert.equal(lost?.from_ms, history.time_ms[0]);
      assert(lost && lost.to_ms < (history.time_ms.at(-5) ?? 0), "the mark ends where the node has returned");
    });
    await tab.go("/?window=300");
    for (const name of ["Throughput", "Produce latency"]) await tab.see(marked, chart(name));
    await tab.screenshot("overview-restarted");
  },

  async "without a quorum, the dead nodes do not count as up"(tab, cluster) {
    await tab.go("/");
    await tab.see(/^3 of 3$/);
    for (const node of cluster.nodes.slice(1)) node.kill();
    await tab.see(/^1 of 3$/);
    await tab.see("Not responding", tab.rows("Nodes").last());
  },

  async "with its own node killed, the page marks its data as stale"(tab, cluster) {
    await tab.go("/cores");
    await tab.see("1 min ago");
    cluster.nodes[0].kill();
    await tab.see("Showing data from");
    await tab.see("Core 0");
    await tab.screenshot("stale");
    await tab.follow("Topics");
    await tab.see("No connection");
    await tab.screenshot("error");
  },
};
