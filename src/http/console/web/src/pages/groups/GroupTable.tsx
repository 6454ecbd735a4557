import { count, UNKNOWN } from "../../lib/format";
import type { GroupSummary } from "../../types";
import { Meter } from "../../ui/Meter";
import { type Column, Table } from "../../ui/Table";
import { GroupName, Name } from "../../ui/Text";
import { GroupState } from "./GroupState";

export function GroupTable({ groups, lagTitle = "Lag" }: { groups: GroupSummary[]; lagTitle?: string }) {
  const highest = Math.max(...groups.map(({ lag }) => lag ?? 0));
  const columns: Column<GroupSummary>[] = [
    { title: "Group", kind: "wide", sort: "id", cell: ({ id }) => <GroupName id={id} /> },
    { title: "State", sort: "state", cell: ({ state }) => <GroupState state={state} /> },
    { title: "Protocol", sort: "protocol", cell: ({ protocol }) => <Name value={protocol} /> },
    { title: "Members", kind: "number", sort: "members", cell: ({ members }) => count(members) },
    {
      title: lagTitle,
      kind: "measure",
      sort: "lag",
      cell: ({ lag }) => (lag === null ? UNKNOWN : <Meter share={lag / highest}>{count(lag)}</Meter>),
    },
  ];
  return <Table label="Groups" columns={columns} rows={groups} rowKey={({ id }) => id} defaultSort="-lag" />;
}
