import { plural, rate } from "../../lib/format";
import { countParam, setParams, useRoute } from "../../lib/router";
import { sum } from "../../lib/series";
import type { Core, Cores } from "../../types";
import { Card } from "../../ui/Card";
import { Empty } from "../../ui/Notice";
import { Prose } from "../../ui/Prose";
import { BackgroundIo } from "./BackgroundIo";
import { Gauge } from "./Gauge";
import { HeatMap } from "./HeatMap";
import { Hottest } from "./Hottest";
import { Placement } from "./Placement";
import type { Metric } from "./scale";
import { Volumes } from "./Volumes";

/** As many as fit beside the heat map. */
const hottestRows = (cores: number) => Math.min(Math.max(Math.floor(cores / 4), 5), 16);

/** A node's heat map, with the figures of the selected core or of all. */
export function NodeCores({
  node,
  metric,
  windowMs,
}: {
  node: Cores["nodes"][number];
  metric: Metric;
  windowMs: number;
}) {
  const { params } = useRoute();
  const title = `Node ${node.id}`;
  if (node.cores.length === 0) {
    return (
      <Card title={title}>
        <Empty icon="alert" title="No data from this node">
          {node.error && <Prose value={node.error} />}
        </Empty>
      </Card>
    );
  }

  const isSelected = ({ core }: Core) => countParam(params, "node") === node.id && countParam(params, "core") === core;
  const selected = node.cores.find(isSelected);
  const shown = selected ? [selected] : node.cores;
  const total = (field: (core: Core) => number) => sum(shown.map(field));
  const facts = (
    <div class="legend">
      <b>{selected ? `Core ${selected.core}` : plural(shown.length, "core")}</b>
      <span>
        {plural(
          total((core) => core.partitions),
          "partition",
        )}
      </span>
      <span>
        {plural(
          total((core) => core.connections),
          "connection",
        )}
      </span>
      <span>
        In <b>{rate(total((core) => core.in_bytes_per_second))}</b>
      </span>
      <span>
        Out <b>{rate(total((core) => core.out_bytes_per_second))}</b>
      </span>
    </div>
  );
  return (
    <Card title={title} aside={facts}>
      <div class="node-cores">
        <HeatMap
          cores={node.cores}
          times={node.time_ms}
          windowMs={windowMs}
          metric={metric}
          selected={selected}
          onSelect={(core) => setParams({ node: core && node.id, core: core?.core })}
        />
        <Hottest cores={shown} shown={hottestRows(node.cores.length)} />
      </div>
      <Placement node={node} cores={shown} />
      <div class="gauges">
        {node.disks.length > 1
          ? node.disks.map((disk) => (
              <Gauge
                key={disk.path}
                title={`Writes to ${disk.path}${disk.is_offline ? " (offline)" : ""}`}
                limit={disk}
              />
            ))
          : node.disk && <Gauge title="Disk writes" limit={node.disk} />}
        {node.network && (
          <Gauge title={node.is_loopback ? "Network (clients on loopback)" : "Network"} limit={node.network} />
        )}
      </div>
      <Volumes disks={node.disks} />
      <BackgroundIo disks={node.disks} />
    </Card>
  );
}
