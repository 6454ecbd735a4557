import { count, duration, percent, rate, size, UNKNOWN } from "../../lib/format";
import { nodeLink } from "../../lib/url";
import type { NodeSummary } from "../../types";
import { Badge } from "../../ui/Badge";
import { Card } from "../../ui/Card";
import { Meter } from "../../ui/Meter";
import { Empty } from "../../ui/Notice";
import { type Column, Table } from "../../ui/Table";
import { Name } from "../../ui/Text";

function State({ node }: { node: NodeSummary }) {
  if (node.state === "fenced") return <Badge tone="critical">Fenced</Badge>;
  if (!node.is_up) return <Badge tone="critical">Not responding</Badge>;
  return node.state === "active" ? <Badge tone="good">Active</Badge> : <Badge tone="warning">Shutting down</Badge>;
}

export function NodeState({ node }: { node: NodeSummary }) {
  return (
    <>
      <span title={node.error ?? undefined}>
        <State node={node} />
      </span>
      {node.is_controller && <Badge>Controller</Badge>}
    </>
  );
}

const COLUMNS: Column<NodeSummary>[] = [
  {
    title: "Node",
    sort: ({ id }) => id,
    cell: (node) => (
      <span class="inline">
        <a
          class="name node-name"
          href={nodeLink(node.id)}
          title={node.stats ? `Version ${node.stats.version}` : undefined}
        >
          Node {node.id}
        </a>
        <NodeState node={node} />
        {node.stats?.io_backend === "epoll" && <Badge>epoll</Badge>}
      </span>
    ),
  },
  {
    title: "Address",
    kind: "wide",
    sort: ({ address }) => address,
    cell: ({ address, rack }) => <Name value={[address, rack && `rack ${rack}`].filter(Boolean).join(" · ")} />,
  },
  {
    title: "Load",
    kind: "measure",
    sort: ({ stats }) => stats?.load,
    cell: ({ stats }) =>
      stats ? (
        <Meter share={stats.load} warns>
          {percent(stats.load)}
        </Meter>
      ) : (
        UNKNOWN
      ),
  },
  {
    title: "In",
    kind: "number",
    sort: ({ stats }) => stats?.in_bytes_per_second,
    cell: ({ stats }) => rate(stats?.in_bytes_per_second),
  },
  {
    title: "Out",
    kind: "number",
    sort: ({ stats }) => stats?.out_bytes_per_second,
    cell: ({ stats }) => rate(stats?.out_bytes_per_second),
  },
  {
    title: "Leaders",
    kind: "number",
    sort: ({ leaders }) => leaders,
    cell: (node) => `${count(node.leaders)} of ${count(node.replicas)}`,
  },
  {
    title: "Connections",
    kind: "number",
    sort: ({ stats }) => stats?.connections,
    cell: ({ stats }) => count(stats?.connections),
  },
  {
    title: "Memory",
    kind: "number",
    sort: ({ stats }) => stats?.resident_bytes,
    cell: ({ stats }) => size(stats?.resident_bytes),
  },
  {
    title: "Disk free",
    kind: "number",
    sort: ({ stats }) => stats?.disk_free_bytes,
    cell: ({ stats }) => <span title={`Of ${size(stats?.disk_total_bytes)}`}>{size(stats?.disk_free_bytes)}</span>,
  },
  {
    title: "Uptime",
    kind: "number",
    sort: ({ stats }) => stats?.uptime_seconds,
    cell: ({ stats }) => duration(stats?.uptime_seconds),
  },
];

export function Nodes({ nodes }: { nodes: NodeSummary[] }) {
  return (
    <Card title="Nodes" aside={<a href="#/cores">View cores</a>}>
      {nodes.length > 0 ? (
        <Table label="Nodes" columns={COLUMNS} rows={nodes} rowKey={(node) => node.id} defaultSort="node" />
      ) : (
        <Empty title="This node has not joined a cluster yet" />
      )}
    </Card>
  );
}
