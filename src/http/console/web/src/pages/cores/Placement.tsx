import { count, plural, ranges, size, UNKNOWN } from "../../lib/format";
import { sum } from "../../lib/series";
import { topicLink } from "../../lib/url";
import type { Core, CoreSetting, Cores } from "../../types";
import { Badge } from "../../ui/Badge";
import { Notice } from "../../ui/Notice";
import { Prose } from "../../ui/Prose";
import { type Column, Table } from "../../ui/Table";
import { Name } from "../../ui/Text";

type Node = Cores["nodes"][number];

/** Of more cores, those of one pool share a row. */
const CORE_ROWS_MAX = 8;
const TOPICS_SHOWN_MAX = 12;

const SOURCES = {
  broker: "Broker",
  "cluster-default": "Cluster",
  static: "Config file",
  fitted: "Fitted to memory",
  default: "Default",
};

function groupBy<T>(items: T[], keyOf: (item: T) => unknown): [T, ...T[]][] {
  const groups = new Map<unknown, [T, ...T[]]>();
  for (const item of items) {
    const group = groups.get(keyOf(item));
    if (group) group.push(item);
    else groups.set(keyOf(item), [item]);
  }
  return [...groups.values()];
}

const numbers = (cores: { core: number }[]) => ranges(cores.map(({ core }) => core));

function Topics({ cores, isComplete }: { cores: Core[]; isComplete: boolean }) {
  const topics = groupBy(
    cores.flatMap((core) => core.topics),
    ({ topic }) => topic,
  )
    .map((parts) => ({ topic: parts[0].topic, partitions: parts.flatMap((part) => part.partitions) }))
    .slice(0, cores.length > 1 ? TOPICS_SHOWN_MAX : undefined);
  const more = isComplete
    ? 0
    : sum(cores.map((core) => core.partitions)) - sum(topics.map(({ partitions }) => partitions.length));
  if (topics.length === 0 && more <= 0) return <span class="muted">None</span>;
  return (
    <ul class="core-topics">
      {topics.map(({ topic, partitions }) => (
        <li key={topic}>
          <Name value={topic} href={topicLink(topic, { tab: "cores" })} /> {ranges(partitions)}
        </li>
      ))}
      {more > 0 && <li class="muted">{plural(more, "other partition")}</li>}
    </ul>
  );
}

/** The table is as tall as the rest of a node, so it starts open only for a core of interest with a configured value. */
function Settings({ cores, isSingledOut }: { cores: Core[]; isSingledOut: boolean }) {
  type Row = [CoreSetting & { core: number }, ...{ core: number }[]];
  const all = cores.flatMap(({ core, settings }) => settings.map((setting) => ({ ...setting, core })));
  const rows: Row[] = groupBy(
    all.sort((a, b) => a.name.localeCompare(b.name)),
    ({ key, source }) => `${key}/${source}`,
  );
  if (rows.length === 0) return null;
  const columns: Column<Row>[] = [
    { title: "Setting", cell: ([{ name }]) => <span class="mono">{name}</span> },
    { title: "Cores", cell: numbers },
    { title: "Value", kind: "number", cell: ([{ name, value }]) => (name.endsWith(".bytes") ? size : count)(value) },
    {
      title: "Source",
      cell: ([{ name, key, source }]) => (
        <span class="inline">
          <Badge tone={source === "default" ? "neutral" : "accent"}>{SOURCES[source] ?? source}</Badge>
          {key !== name && <span class="mono">{key}</span>}
        </span>
      ),
    },
  ];
  const changed = rows.filter(([{ source }]) => source !== "default").length;
  const isConfigured = rows.some(([{ source }]) => source !== "default" && source !== "fitted");
  return (
    <details open={isSingledOut && isConfigured}>
      <summary>
        Settings <span class="muted">{changed > 0 ? `${changed} not at the default` : "all at the default"}</span>
      </summary>
      <Table label="Settings" columns={columns} rows={rows} rowKey={([{ key, source }]) => `${key}/${source}`} />
    </details>
  );
}

/** The pools, partitions and settings of some of a node's cores. `ofTopic` if the node has listed only one topic. */
export function Placement({ node, cores, ofTopic = false }: { node: Node; cores: Core[]; ofTopic?: boolean }) {
  const columns: Column<[Core, ...Core[]]>[] = [
    { title: "Core", cell: (row) => <strong>{numbers(row)}</strong> },
    {
      title: "Pool",
      cell: ([{ pool }]) => {
        if (pool === null) return UNKNOWN;
        const listeners = node.pools.find(({ name }) => name === pool)?.listeners ?? [];
        return (
          <>
            <Badge tone="accent">{pool}</Badge>
            {listeners.length > 0 && <Name value={`Listeners: ${listeners.join(", ")}`} />}
          </>
        );
      },
    },
    { title: "Partitions", kind: "wide", cell: (row) => <Topics cores={row} isComplete={ofTopic} /> },
  ];
  const inUse = node.cores_in_use;
  const rows = groupBy(cores, (core) => (ofTopic || cores.length <= CORE_ROWS_MAX ? core.core : core.pool));
  return (
    <div class="placement">
      {node.warnings.map((warning) => (
        <Notice key={warning} tone="warning">
          <Prose value={warning} />
        </Notice>
      ))}
      {inUse && inUse.cores.length < node.cores.length && (
        <Notice tone="neutral">
          <Prose
            value={`This node uses only ${inUse.cores.length === 1 ? "core" : "cores"} ${numbers(node.cores.filter(({ core }) => inUse.cores.includes(core)))}, since ${inUse.reason}. The others take their partitions back when the load rises.`}
          />
        </Notice>
      )}
      <Table label="Pools and partitions" columns={columns} rows={rows} rowKey={([{ core }]) => core} />
      <Settings cores={cores} isSingledOut={cores.length === 1 && node.cores.length > 1} />
    </div>
  );
}
