import { percent, rate } from "../../lib/format";
import type { Cores, IoClass } from "../../types";
import { Meter } from "../../ui/Meter";
import { type Column, Table } from "../../ui/Table";

type Row = IoClass & { path: string };

const NAMES: Record<string, string> = {
  recycling: "Commit log recycling",
  write_back: "Backlog write-back",
  compaction: "Compaction",
  scrubbing: "Scrubbing",
  disk_moves: "Moves between disks",
  deletion: "Deletions",
  uploads: "Reads for uploads",
  catch_up: "Catch-up reads",
};

/** The classes of background work that use a node's disks now. */
export function BackgroundIo({ disks }: { disks: Cores["nodes"][number]["disks"] }) {
  const rows = disks.flatMap(({ path, background }) => background.map((it): Row => ({ ...it, path })));
  const where = (row: Row) => (disks.length > 1 ? ` on ${row.path}` : "");
  const columns: Column<Row>[] = [
    { title: "Background work", cell: (row) => `${NAMES[row.class] ?? row.class}${where(row)}` },
    { title: "Rate", kind: "number", cell: (row) => rate(row.bytes_per_second) },
    { title: "Using the disk", kind: "measure", cell: (row) => <Meter share={row.busy}>{percent(row.busy)}</Meter> },
    { title: "Waiting for its turn", kind: "number", cell: (row) => percent(row.waiting) },
  ];
  if (rows.length === 0) return null;
  return <Table label="Background I/O" columns={columns} rows={rows} rowKey={(row) => `${row.path}/${row.class}`} />;
}
