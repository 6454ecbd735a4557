import { rate } from "../../lib/format";
import { topicLink } from "../../lib/url";
import type { Core } from "../../types";
import { type Column, partitionKey, Table } from "../../ui/Table";
import { Name } from "../../ui/Text";

type Row = Core["hottest"][number] & { core: number };

const COLUMNS: Column<Row>[] = [
  {
    title: "Hottest partitions",
    kind: "wide",
    cell: ({ topic, partition }) => (
      <Name value={`${topic}-${partition}`} href={topicLink(topic, { tab: "records", partition })} />
    ),
  },
  { title: "Core", kind: "number", sort: (row) => row.core, cell: (row) => row.core },
  { title: "In", kind: "number", sort: (row) => row.in_bytes_per_second, cell: (row) => rate(row.in_bytes_per_second) },
  {
    title: "Out",
    kind: "number",
    sort: (row) => row.out_bytes_per_second,
    cell: (row) => rate(row.out_bytes_per_second),
  },
];

const traffic = (row: Row) => row.in_bytes_per_second + row.out_bytes_per_second;

export function Hottest({ cores, shown }: { cores: Core[]; shown: number }) {
  const rows = cores
    .flatMap(({ core, hottest }) => hottest.map((partition) => ({ ...partition, core })))
    .sort((a, b) => traffic(b) - traffic(a))
    .slice(0, shown);
  return (
    <div class="hottest">
      <Table
        label="Hottest partitions"
        sortParam="sort_hottest"
        columns={COLUMNS}
        rows={rows}
        rowKey={(row) => `${row.core}/${partitionKey(row)}`}
      />
      {rows.length === 0 && <p class="muted">No client traffic</p>}
    </div>
  );
}
