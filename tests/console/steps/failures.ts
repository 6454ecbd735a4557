import type { Steps } from "../support/step";

export const failures: Steps = {
  async "with a node killed, the pages say so and go on working"(tab, cluster) {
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
