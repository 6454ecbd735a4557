import assert from "node:assert/strict";
import type { Topic } from "../../../src/http/console/web/src/types";
import type { Tab } from "../support/browser";
import { type Cluster, type Node, startCluster } from "../support/cluster";
import { eventually, start } from "../support/processes";
import type { Steps } from "../support/step";
import { hangTransaction, reassign } from "../support/wire";
import { kcat } from "../support/workload";
import { confirmEmptying } from "./export";

async function leaderOf(tab: Tab, cluster: Cluster, topic: string): Promise<Node> {
  const { partitions } = await tab.api<Topic>(`/v1/topics/${topic}`);
  const leader = cluster.nodes.find(({ id }) => id === partitions.items[0]?.leader);
  assert.ok(leader);
  return leader;
}

export const operations: Steps = {
  async "an open transaction is listed, and its topic says that records are held back"(tab, cluster) {
    await cluster.ringmain("topic", "create", "ledger");
    const settings = ["transactional.id=billing-7", "transaction.timeout.ms=600000"].flatMap((it) => ["-X", it]);
    const producer = start("kcat", ["-b", cluster.bootstrap, "-P", "-t", "ledger", ...settings]);
    producer.stderr.resume();
    // kcat reads its input in blocks, and commits at its end.
    producer.stdin.write(`${"x".repeat(999)}\n`.repeat(10));
    await tab.go("/transactions");
    const row = tab.rows("Open transactions").filter({ hasText: "billing-7" });
    for (const text of ["Ongoing", "ledger", "10 min"]) await tab.see(text, row);
    await tab.see("No hanging transactions");
    await tab.screenshot("transactions-open");
    await tab.go("/topics/ledger?tab=records&follow=true");
    await tab.see(/^0 records.* an open transaction holds back records of partition 0$/);
    producer.stdin.end();
    await tab.see(/^10 records, newest first · following$/);
    await tab.go("/transactions");
    await tab.see("No open transactions");

    // The commit marker has an offset too.
    await tab.go("/topics/ledger");
    await tab.see(/^11$/, tab.rows("Partitions"));
    await confirmEmptying(tab, "ledger");
    await tab.see("Deleted 10 records of ledger");
    await cluster.ringmain("topic", "delete", "ledger", "--yes");
  },

  async "aborting a hanging transaction unblocks read_committed"(tab, cluster) {
    await hangTransaction((await leaderOf(tab, cluster, "invoices")).port, "invoices", 77_777);
    await kcat(cluster, ["-P", "-t", "invoices"], "blocked\n");
    await tab.go("/transactions");
    await tab.see("77777", tab.rows("Hanging transactions"));
    await tab.screenshot("transactions");
    await tab.click("Abort");
    await tab.see("cannot be undone", tab.dialog);
    await tab.screenshot("abort");
    await tab.click("Abort");
    await tab.see("No hanging transactions");
    const committed = ["-C", "-t", "invoices", "-o", "155", "-c", "1", "-X", "isolation.level=read_committed"];
    assert.equal(await kcat(cluster, committed), "blocked\n");
  },

  async "a running reassignment shows its progress"(tab, cluster) {
    await tab.go("/reassignments");
    await tab.see("No replica is moving");
    await cluster.ringmain("topic", "create", "archive", "--replicas", "1", "--config", "min.insync.replicas=1");
    await kcat(cluster, ["-P", "-t", "archive"], `${"x".repeat(99_999)}\n`.repeat(60));
    await cluster.ringmain("cluster", "reassignments", "--throttle", "10kB");
    const leader = await eventually(() => leaderOf(tab, cluster, "archive"));
    await reassign(leader.port, "archive", (leader.id % 3) + 1);
    await tab.see(/ of 5\.7\d MiB/, tab.rows("Reassignments").filter({ hasText: "archive" }));
    await tab.see("Requested", tab.rows("Reassignments"));
    await tab.see(/10 kB\/s, about \d+ min left/, tab.rows("Reassignments"));
    await tab.see("rebuilds dead nodes' replicas");
    await tab.screenshot("reassignments");
    await cluster.ringmain("cluster", "reassignments", "--pause");
    await tab.see("Automatic moves are paused");
    await cluster.ringmain("cluster", "reassignments", "--resume");
    await cluster.ringmain("topic", "delete", "archive", "--yes");
  },

  async "a link shows its mirrors, and why one is stopped"(tab, cluster) {
    await tab.go("/links");
    await tab.see("No link");
    const source = await startCluster(cluster.binary, `${cluster.nodes[0].dataDir}-source`, 1, {});
    await source.ringmain("topic", "create", "legacy");
    await kcat(source, ["-P", "-t", "legacy"], "one\n");
    await cluster.ringmain("link", "create", "old", "--source", source.bootstrap);
    await tab.see("copying", tab.rows("Mirrors").filter({ hasText: "legacy" }));
    await tab.see("caught up");
    await source.ringmain("topic", "delete", "legacy", "--yes");
    await tab.see("legacy", tab.rows("Halted partitions"));
    await tab.screenshot("links");
    await cluster.ringmain("link", "abort", "old", "--yes");
    source.nodes[0].kill();
  },

  async "a promoted link shows the records that it did not copy"(tab, cluster) {
    const source = await startCluster(cluster.binary, `${cluster.nodes[0].dataDir}-primary`, 1, {});
    for (const topic of ["moved", "rescued"]) {
      await source.ringmain("topic", "create", topic);
      await kcat(source, ["-P", "-t", topic], "one\n");
    }
    await cluster.ringmain("link", "create", "primary", "--source", source.bootstrap);
    await cluster.ringmain("link", "promote", "primary", "--topic", "moved", "--yes");
    await tab.see("Promoted partitions");
    assert.equal(await tab.rows("Left behind").count(), 0);
    await kcat(source, ["-P", "-t", "moved"], "late\n".repeat(3));
    await tab.see("The source has records that primary did not copy");
    await eventually(async () =>
      assert.deepEqual(await tab.rows("Left behind").locator("td").allInnerTexts(), ["moved", "0", "1", "3", "0"]),
    );
    await tab.screenshot("link-promoted");

    await tab.see("caught up");
    source.nodes[0].kill();
    await cluster.ringmain("link", "failover", "primary", "--yes");
    await tab.see("unknown", tab.rows("Left behind").filter({ hasText: "rescued" }));
    await tab.page.getByText("Time left").waitFor({ state: "detached" });
    await tab.screenshot("link-failover");
    await cluster.ringmain("link", "delete", "primary");
    for (const topic of ["moved", "rescued"]) await cluster.ringmain("topic", "delete", topic, "--yes");
  },
};
