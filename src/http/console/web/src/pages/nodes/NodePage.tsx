import { count, duration, percent, plural, rate, size } from "../../lib/format";
import { choiceParam, useRoute } from "../../lib/router";
import { nodeLink, url } from "../../lib/url";
import { usePoll } from "../../lib/usePoll";
import type { ControllerSummary, NodeConfigs, NodeSummary, Overview, Problem } from "../../types";
import { Card } from "../../ui/Card";
import { Loaded } from "../../ui/Loaded";
import { Missing } from "../../ui/Missing";
import { Empty } from "../../ui/Notice";
import { PageHeader } from "../../ui/PageHeader";
import { Stat, Stats } from "../../ui/Stats";
import { Tabs } from "../../ui/Tabs";
import { Text } from "../../ui/Text";
import { Configs } from "../configs/Configs";
import { Charts } from "../overview/Charts";
import { HotTopics } from "../overview/HotTopics";
import { Problems } from "../overview/Problems";
import { ControllerState } from "./Controllers";
import { NodeState } from "./Nodes";

const TABS = { settings: "Settings", traffic: "Traffic" };

function describe({ address, rack, stats }: NodeSummary): string {
  const facts = [
    address,
    rack && `rack ${rack}`,
    stats && `version ${stats.version}`,
    stats?.io_backend && `I/O backend ${stats.io_backend}`,
    stats && `up ${duration(stats.uptime_seconds)}`,
  ];
  return facts.filter(Boolean).join(" · ");
}

function Summary({ node: { stats, leaders, replicas } }: { node: NodeSummary }) {
  return (
    <Stats>
      <Stat label="Load" note={stats && plural(stats.cores, "core")}>
        {percent(stats?.load)}
      </Stat>
      <Stat label="Leaders" note={`Of ${plural(replicas, "replica")}`}>
        {count(leaders)}
      </Stat>
      <Stat label="Produced" note={`Consumed ${rate(stats?.out_bytes_per_second)}`}>
        {rate(stats?.in_bytes_per_second)}
      </Stat>
      <Stat label="Connections">{count(stats?.connections)}</Stat>
      <Stat label="Memory">{size(stats?.resident_bytes)}</Stat>
      <Stat label="Disk free" note={`Of ${size(stats?.disk_total_bytes)}`}>
        {size(stats?.disk_free_bytes)}
      </Stat>
    </Stats>
  );
}

function Settings({ id }: { id: number }) {
  const api = `/v1/nodes/${id}/configs`;
  const resource = usePoll<NodeConfigs>(api, 10_000);
  return (
    <Loaded resource={resource}>
      {({ configs }) => <Configs owner={{ source: "broker", api }} configs={configs} onChange={resource.reload} />}
    </Loaded>
  );
}

const PARENT = { title: "Nodes", href: "#/nodes" };

function ControllerPage({ node, problems }: { node: ControllerSummary; problems: Problem[] }) {
  return (
    <>
      <PageHeader title={`Node ${node.id}`} parent={PARENT} note={<Text value={node.address} />}>
        <ControllerState node={node} />
      </PageHeader>
      <Problems problems={problems} />
      <Card>
        <Empty title="This node is a dedicated controller">
          It has no partitions and no clients. Its settings are in its configuration file, and its figures at{" "}
          <code>/metrics</code> on its admin address.
        </Empty>
      </Card>
    </>
  );
}

/** The figures and the settings need different permissions, so each is shown without the other. */
export function NodePage({ id }: { id: number }) {
  const tab = choiceParam(useRoute().params, "tab", ["settings", "traffic"]);
  const overview = usePoll<Overview>(url("/v1/overview", { node: id }), 2000);
  const node = overview.data?.nodes.find((node) => node.id === id);
  const problems = overview.data?.problems.filter(({ node_id }) => node_id === id) ?? [];
  const controller = overview.data?.dedicated_controllers.find((node) => node.id === id);
  if (controller) return <ControllerPage node={controller} problems={problems} />;
  return (
    <>
      <PageHeader title={`Node ${id}`} parent={PARENT} note={<Text value={node ? describe(node) : "\u00a0"} />}>
        {node && <NodeState node={node} />}
      </PageHeader>
      {overview.error?.status !== 403 && (
        <Loaded resource={overview}>
          {() =>
            node && (
              <>
                <Missing errors={node.error === null ? [] : [node.error]} />
                <Summary node={node} />
                <Problems problems={problems} />
              </>
            )
          }
        </Loaded>
      )}
      <Tabs
        current={tab}
        tabs={Object.entries(TABS).map(([tab, title]) => ({ id: tab, title, href: nodeLink(id, { tab }) }))}
      />
      {tab === "settings" && <Settings id={id} />}
      {tab === "traffic" && overview.error?.status === 403 && <Loaded resource={overview}>{() => null}</Loaded>}
      {tab === "traffic" && overview.data && (
        <>
          <Charts history={overview.data.history} />
          <HotTopics topics={overview.data.hot_topics} />
        </>
      )}
    </>
  );
}
