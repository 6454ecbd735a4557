import { size, UNKNOWN } from "../lib/format";
import { usePoll } from "../lib/usePoll";
import type { Reassignments } from "../types";
import { Card } from "../ui/Card";
import { Loaded } from "../ui/Loaded";
import { Meter } from "../ui/Meter";
import { NodeChips } from "../ui/NodeChips";
import { Empty } from "../ui/Notice";
import { PageHeader } from "../ui/PageHeader";
import { type Column, PagedTable, partitionKey } from "../ui/Table";
import { TopicName } from "../ui/Text";

type Move = Reassignments["items"][number];

function Progress({ move: { copied_bytes: copied, total_bytes: total } }: { move: Move }) {
  if (copied === null || total === null) return <>{UNKNOWN}</>;
  return (
    <Meter share={copied / total}>
      {size(copied)} of {size(total)}
    </Meter>
  );
}

const COLUMNS: Column<Move>[] = [
  { title: "Topic", kind: "wide", sort: (move) => move.topic, cell: (move) => <TopicName name={move.topic} /> },
  { title: "Partition", kind: "number", sort: (move) => move.partition, cell: (move) => move.partition },
  {
    title: "From nodes",
    cell: ({ replicas, adding, removing }) => (
      <NodeChips
        ids={replicas.filter((id) => !adding.includes(id))}
        mark={(id) => (removing.includes(id) ? ["warning", "being removed"] : undefined)}
      />
    ),
  },
  {
    title: "To nodes",
    cell: ({ replicas, adding, removing }) => (
      <NodeChips
        ids={replicas.filter((id) => !removing.includes(id))}
        mark={(id) => (adding.includes(id) ? ["accent", "being added"] : undefined)}
      />
    ),
  },
  {
    title: "Copied",
    sort: ({ copied_bytes: copied, total_bytes: total }) =>
      copied === null || total === null ? null : copied / (total || 1),
    cell: (move) => <Progress move={move} />,
  },
];

export function ReassignmentsPage() {
  const resource = usePoll<Reassignments>("/v1/reassignments", 3000);
  const note = (
    <>
      Replicas that are moving between nodes. <code>ringmain cluster reassignments</code> throttles or cancels them.
    </>
  );
  return (
    <>
      <PageHeader title="Reassignments" note={note} />
      <Loaded resource={resource}>
        {({ items }) => (
          <Card>
            {items.length > 0 ? (
              <PagedTable label="Reassignments" columns={COLUMNS} rows={items} rowKey={partitionKey} />
            ) : (
              <Empty icon="check" title="No replica is moving">
                <code>ringmain cluster rebalance</code> evens out replicas and leaders over the nodes.
              </Empty>
            )}
          </Card>
        )}
      </Loaded>
    </>
  );
}
