import { count, size, UNKNOWN } from "../../lib/format";
import { topicLink } from "../../lib/url";
import type { Partition, Topic } from "../../types";
import { Badge } from "../../ui/Badge";
import { Card } from "../../ui/Card";
import { Meter } from "../../ui/Meter";
import { NodeChips } from "../../ui/NodeChips";
import { Pager } from "../../ui/Pager";
import { type Column, Table } from "../../ui/Table";

function State({ partition: { leader, isr, replicas } }: { partition: Partition }) {
  if (leader === null) return <Badge tone="critical">Offline</Badge>;
  return isr.length < replicas.length ? (
    <Badge tone="warning">Under-replicated</Badge>
  ) : (
    <Badge tone="good">In sync</Badge>
  );
}

export function Partitions({ topic: { name, partitions } }: { topic: Topic }) {
  const largest = Math.max(...partitions.items.map((row) => row.size_bytes ?? 0));
  const isTiered = partitions.items.some((row) => row.tier);
  const remote: Column<Partition>[] = [
    { title: "Remote size", kind: "number", cell: ({ tier }) => (tier ? size(tier.size_bytes) : UNKNOWN) },
    { title: "Upload lag", kind: "number", cell: ({ tier }) => count(tier?.lag_records ?? null) },
  ];
  const columns: Column<Partition>[] = [
    { title: "Partition", sort: "partition", cell: (row) => <strong>{row.partition}</strong> },
    { title: "State", sort: "state", cell: (row) => <State partition={row} /> },
    {
      title: "Leader",
      sort: "leader",
      cell: ({ leader }) => (leader === null ? UNKNOWN : <NodeChips ids={[leader]} />),
    },
    {
      title: "Replicas",
      sort: "replicas",
      cell: ({ replicas, isr }) => (
        <NodeChips ids={replicas} mark={(id) => (isr.includes(id) ? undefined : ["critical", "out of sync"])} />
      ),
    },
    { title: "In sync", sort: "isr", cell: ({ isr }) => <NodeChips ids={isr} /> },
    { title: "Start offset", kind: "number", sort: "start_offset", cell: (row) => count(row.start_offset) },
    { title: "End offset", kind: "number", sort: "end_offset", cell: (row) => count(row.end_offset) },
    {
      title: isTiered ? "Local size" : "Size",
      kind: "measure",
      sort: "size_bytes",
      cell: ({ size_bytes: bytes }) =>
        bytes === null ? UNKNOWN : <Meter share={bytes / largest}>{size(bytes)}</Meter>,
    },
    ...(isTiered ? remote : []),
    {
      title: "Records",
      kind: "action",
      cell: ({ partition }) => <a href={topicLink(name, { tab: "records", partition })}>Records</a>,
    },
  ];
  return (
    <Card>
      <Table
        label="Partitions"
        columns={columns}
        rows={partitions.items}
        rowKey={(row) => row.partition}
        defaultSort="partition"
      />
      <Pager total={partitions.total} />
    </Card>
  );
}
