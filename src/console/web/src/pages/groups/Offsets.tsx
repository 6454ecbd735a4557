import { count, UNKNOWN } from "../../lib/format";
import { topicLink } from "../../lib/url";
import type { Group } from "../../types";
import { Card } from "../../ui/Card";
import { Meter } from "../../ui/Meter";
import { Empty } from "../../ui/Notice";
import { type Column, PagedTable, partitionKey } from "../../ui/Table";
import { Name, TopicName } from "../../ui/Text";

type Row = Group["offsets"][number];

function Committed({ row: { topic, partition, committed } }: { row: Row }) {
  if (committed === null) return <>{UNKNOWN}</>;
  return (
    <a href={topicLink(topic, { tab: "records", partition, from: "offset", offset: committed })} title="Read from here">
      {count(committed)}
    </a>
  );
}

export function Offsets({ group: { offsets, members } }: { group: Group }) {
  const highest = offsets.reduce((most, { lag }) => Math.max(most, lag ?? 0), 0);
  const clients = new Map<string | null, string>(members.map((member) => [member.id, member.client_id]));
  const columns: Column<Row>[] = [
    { title: "Topic", kind: "wide", sort: (row) => row.topic, cell: ({ topic }) => <TopicName name={topic} /> },
    { title: "Partition", kind: "number", sort: (row) => row.partition, cell: ({ partition }) => partition },
    {
      title: "Client",
      sort: (row) => clients.get(row.member_id),
      cell: ({ member_id: id }) =>
        id === null ? <span class="muted">Unassigned</span> : <Name value={clients.get(id) ?? id} />,
    },
    { title: "Committed", kind: "number", sort: (row) => row.committed, cell: (row) => <Committed row={row} /> },
    { title: "End offset", kind: "number", sort: (row) => row.end_offset, cell: (row) => count(row.end_offset) },
    {
      title: "Lag",
      kind: "measure",
      sort: (row) => row.lag,
      cell: ({ lag }) => (lag === null ? UNKNOWN : <Meter share={lag / highest}>{count(lag)}</Meter>),
    },
  ];
  return (
    <Card>
      {offsets.length > 0 ? (
        <PagedTable label="Offsets" columns={columns} rows={offsets} rowKey={partitionKey} defaultSort="topic" />
      ) : (
        <Empty title="No committed offsets" />
      )}
    </Card>
  );
}
