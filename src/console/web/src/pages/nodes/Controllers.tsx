import type { ControllerSummary } from "../../types";
import { Badge } from "../../ui/Badge";
import { Card } from "../../ui/Card";
import { type Column, Table } from "../../ui/Table";
import { Name } from "../../ui/Text";

const COLUMNS: Column<ControllerSummary>[] = [
  {
    title: "Node",
    cell: ({ id, state, is_controller }) => (
      <span class="inline">
        <span class="name node-name">Node {id}</span>
        {state === "active" ? <Badge tone="good">Up</Badge> : <Badge tone="critical">Down</Badge>}
        {is_controller && <Badge>Controller</Badge>}
      </span>
    ),
  },
  { title: "Address", kind: "wide", cell: ({ address }) => <Name value={address} /> },
];

export function Controllers({ controllers }: { controllers: ControllerSummary[] }) {
  if (controllers.length === 0) return null;
  return (
    <Card title="Dedicated controllers">
      <Table label="Dedicated controllers" columns={COLUMNS} rows={controllers} rowKey={({ id }) => id} />
    </Card>
  );
}
