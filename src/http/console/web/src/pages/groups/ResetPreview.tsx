import { count, plural, UNKNOWN } from "../../lib/format";
import type { Reset } from "../../types";
import { type Column, partitionKey, Table } from "../../ui/Table";

type Row = Reset["partitions"][number];

function effect({ current, target }: Row): string {
  if (current === null) return UNKNOWN;
  if (current === target) return "No change";
  return target > current
    ? `Skips ${plural(target - current, "offset")}`
    : `Rereads ${plural(current - target, "offset")}`;
}

const COLUMNS: Column<Row>[] = [
  { title: "Partition", cell: (row) => row.partition },
  { title: "Current", kind: "number", cell: (row) => count(row.current) },
  { title: "New", kind: "number", cell: (row) => <strong>{count(row.target)}</strong> },
  { title: "Effect", kind: "number", cell: effect },
];

export function ResetPreview({ rows }: { rows: Row[] }) {
  return (
    <div class="card preview">
      <Table label="Preview" columns={COLUMNS} rows={rows} rowKey={partitionKey} />
    </div>
  );
}
