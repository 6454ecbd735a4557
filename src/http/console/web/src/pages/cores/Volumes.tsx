import { count, duration, type Format, rate, size } from "../../lib/format";
import type { Cores, Volume } from "../../types";
import { Meter } from "../../ui/Meter";
import { type Column, Table } from "../../ui/Table";

type Row = Volume & { path: string };

const BOTTLENECKS = { bytes: "Bytes per second", operations: "Operations per second" };

function usage(used: number, limit: number | null, format: Format) {
  if (!limit) return format(used);
  return <Meter share={used / limit}>{`${format(used)} of ${format(limit)}`}</Meter>;
}

function backlog({ bytes, state, drained_in_seconds }: Volume["backlog"]): string {
  if (state === "empty") return "Empty";
  if (state === "growing") return `${size(bytes)}, growing`;
  if (state === "waiting") return `${size(bytes)}, write-back is waiting`;
  if (state === "draining") return `${size(bytes)}, drained in about ${duration(drained_in_seconds)}`;
  return size(bytes);
}

/** The writes to each data directory's volume against its known limits, and the directory's backlog. */
export function Volumes({ disks }: { disks: Cores["nodes"][number]["disks"] }) {
  const rows = disks.flatMap(({ path, volume }): Row[] => (volume ? [{ ...volume, path }] : []));
  const columns: Column<Row>[] = [
    { title: "Volume of", cell: (row) => row.path },
    { title: "Writes", kind: "measure", cell: (row) => usage(row.bytes_per_second, row.limit_bytes_per_second, rate) },
    {
      title: "Operations/s",
      kind: "measure",
      cell: (row) => usage(row.operations_per_second, row.limit_operations_per_second, count),
    },
    { title: "Bottleneck", cell: (row) => (row.bottleneck ? BOTTLENECKS[row.bottleneck] : "None") },
    { title: "Backlog", cell: (row) => backlog(row.backlog) },
  ];
  if (rows.length === 0) return null;
  return <Table label="Volumes" columns={columns} rows={rows} rowKey={(row) => row.path} />;
}
