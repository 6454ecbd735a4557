import { duration, plural, rate, size, UNKNOWN } from "../lib/format";
import { usePoll } from "../lib/usePoll";
import type { Goal, Reassignments } from "../types";
import { Card } from "../ui/Card";
import { Loaded } from "../ui/Loaded";
import { Meter } from "../ui/Meter";
import { NodeChips } from "../ui/NodeChips";
import { Empty, Notice } from "../ui/Notice";
import { PageHeader } from "../ui/PageHeader";
import { Prose } from "../ui/Prose";
import { type Column, PagedTable, partitionKey } from "../ui/Table";
import { TopicName } from "../ui/Text";
import { Problems } from "./overview/Problems";

type Move = Reassignments["items"][number];

const GOALS: Record<Goal, string> = {
  repair: "Dead node",
  disk_space: "Nearly full disk",
  rack_spread: "Spread over racks",
  leader_rack: "Leader's rack",
  balance: "Balance",
};

const MODES: Record<Reassignments["balancing"]["mode"], string> = {
  off: "Automatic moves are off.",
  repair: "The cluster rebuilds dead nodes' replicas and relieves nearly full disks by itself.",
  continuous: "The cluster repairs and balances itself.",
};

/** The other holds are reported as problems. */
const HOLDS: Partial<Record<string, string>> = {
  stop_permit: " No copy starts while a node has the permit to stop.",
  awaits_reports: " No copy starts until every running broker has reported its disks.",
};

const reason = ({ goal }: Move) => (goal === null ? "Requested" : GOALS[goal]);

function AutomaticMoves({ state }: { state: Reassignments["balancing"] }) {
  if (state.is_paused) {
    return (
      <Notice tone="warning">
        Automatic moves are paused until you run <code>ringmain cluster reassignments --resume</code>.
      </Notice>
    );
  }
  const time =
    state.seconds_left === null
      ? "with no end in sight while a copy waits"
      : `in about ${duration(state.seconds_left)}`;
  return (
    <Notice tone="neutral" icon={state.hold === null && state.mode !== "off" ? "check" : "alert"}>
      {MODES[state.mode]}
      {state.hold && HOLDS[state.hold]}
      {state.pending_partitions > 0 &&
        ` It has ${size(state.pending_bytes)} of ${plural(state.pending_partitions, "partition")} to copy, ${time}.`}
    </Notice>
  );
}

function Progress({ move: { copied_bytes: copied, total_bytes: total } }: { move: Move }) {
  if (copied === null || total === null) return <>{UNKNOWN}</>;
  return (
    <Meter share={copied / total}>
      {size(copied)} of {size(total)}
    </Meter>
  );
}

function Outlook({ move }: { move: Move }) {
  if (move.wait_text !== null) return <Prose value={move.wait_text} />;
  return (
    <>
      {rate(move.bytes_per_second)}, about {duration(move.seconds_left)} left
    </>
  );
}

const COLUMNS: Column<Move>[] = [
  { title: "Topic", kind: "wide", sort: (move) => move.topic, cell: (move) => <TopicName name={move.topic} /> },
  { title: "Partition", kind: "number", sort: (move) => move.partition, cell: (move) => move.partition },
  { title: "Reason", sort: reason, cell: reason },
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
  { title: "Progress", kind: "wide", sort: (move) => move.seconds_left, cell: (move) => <Outlook move={move} /> },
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
        {({ items, balancing, problems }) => (
          <>
            <AutomaticMoves state={balancing} />
            <Problems problems={problems} />
            <Card>
              {items.length > 0 ? (
                <PagedTable label="Reassignments" columns={COLUMNS} rows={items} rowKey={partitionKey} />
              ) : (
                <Empty icon="check" title="No replica is moving">
                  <code>ringmain cluster rebalance</code> evens out replicas and leaders over the nodes.
                </Empty>
              )}
            </Card>
          </>
        )}
      </Loaded>
    </>
  );
}
