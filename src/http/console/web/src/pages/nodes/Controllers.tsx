import { nodeLink } from "../../lib/url";
import type { ControllerSummary } from "../../types";
import { Badge } from "../../ui/Badge";
import { Card } from "../../ui/Card";
import { type Column, Table } from "../../ui/Table";
import { Name } from "../../ui/Text";

export function ControllerState({ node: { is_up, is_controller } }: { node: ControllerSummary }) {
  return (
    <>
      {is_up === true && <Badge tone="good">Active</Badge>}
      {is_up === false && <Badge tone="critical">Down</Badge>}
      {is_up === null && <Badge tone="warning">Unknown</Badge>}
      {is_controller && <Badge>Controller</Badge>}
    </>
  );
}

const COLUMNS: Column<ControllerSummary>[] = [
  {
    title: "Node",
    cell: (node) => (
      <span class="inline">
        <a class="name node-name" href={nodeLink(node.id)}>
          Node {node.id}
        </a>
        <ControllerState node={node} />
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
