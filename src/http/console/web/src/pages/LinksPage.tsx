import { ago, count, duration, plural, rate, UNKNOWN } from "../lib/format";
import { sum } from "../lib/series";
import { usePoll } from "../lib/usePoll";
import type { Link, LinkStage } from "../types";
import { Badge, type Tone } from "../ui/Badge";
import { Card } from "../ui/Card";
import { Loaded } from "../ui/Loaded";
import { Empty, Notice } from "../ui/Notice";
import { PageHeader } from "../ui/PageHeader";
import { Stat, Stats } from "../ui/Stats";
import { type Column, PagedTable, partitionKey, Table } from "../ui/Table";
import { Name, TopicName } from "../ui/Text";

/** One cause often holds for all partitions. */
const ROWS_MAX = 50;
const TONES: Record<LinkStage, Tone> = {
  fenced: "warning",
  copying: "accent",
  draining: "warning",
  sealed: "warning",
  promoted: "good",
};

const Stage = ({ stage, isIncomplete }: { stage: LinkStage; isIncomplete: boolean }) => (
  <Badge tone={isIncomplete ? "warning" : TONES[stage]}>{stage}</Badge>
);

type Mirror = Link["topics"][number] & { link: string };

const MIRRORS: Column<Mirror>[] = [
  { title: "Topic", kind: "wide", sort: (topic) => topic.name, cell: (topic) => <TopicName name={topic.name} /> },
  { title: "Link", sort: (topic) => topic.link, cell: (topic) => topic.link },
  {
    title: "State",
    sort: (topic) => topic.state,
    cell: (topic) => <Stage stage={topic.state} isIncomplete={topic.state === "promoted" && topic.lag !== 0} />,
  },
  { title: "Partitions", kind: "number", cell: (topic) => count(topic.partitions.length) },
  { title: "Offsets not copied", kind: "number", sort: (topic) => topic.lag, cell: (topic) => count(topic.lag) },
];

type Partition = Mirror["partitions"][number] & { topic: string };

const partitionsOf = (topics: Link["topics"]): Partition[] =>
  topics.flatMap((topic) => topic.partitions.map((it) => ({ ...it, topic: topic.name })));

const LEFT_BEHIND: Column<Partition>[] = [
  { title: "Topic", kind: "wide", cell: (it) => <TopicName name={it.topic} /> },
  { title: "Partition", kind: "number", cell: (it) => it.partition },
  { title: "From offset", kind: "number", cell: (it) => count(it.end) },
  { title: "Offsets not copied", kind: "number", cell: (it) => (it.lag === null ? "unknown" : count(it.lag)) },
  { title: "Aborted transactions", kind: "number", cell: (it) => count(it.aborted_transactions) },
];

const HALTED: Column<Partition>[] = [
  { title: "Topic", cell: (it) => <TopicName name={it.topic} /> },
  { title: "Partition", kind: "number", cell: (it) => it.partition },
  { title: "State", cell: (it) => <Badge tone={it.state === "stopped" ? "critical" : "warning"}>{it.state}</Badge> },
  { title: "Cause", cell: (it) => <span class="wrap">{it.cause}</span> },
];

const NOT_COPIED: Column<Link["not_copied"][number]>[] = [
  { title: "Kind", cell: (it) => it.kind },
  { title: "Name", cell: (it) => <Name value={it.name} /> },
  { title: "Reason", cell: (it) => <span class="wrap">{it.reason}</span> },
];

function Rest({ total }: { total: number }) {
  if (total <= ROWS_MAX) return null;
  return (
    <span>
      {ROWS_MAX} of {count(total)}; <code>ringmain link status --json</code> has all
    </span>
  );
}

function Copying({ link }: { link: Link }) {
  const throttle = link.throttle_bytes_per_second;
  const synced = link.groups_synced_ms;
  return (
    <Stats>
      <Stat label="Lag" note="offsets">
        {count(link.lag)}
      </Stat>
      <Stat label="Rate" note={throttle === null ? "no throttle" : `at most ${rate(throttle)}`}>
        {rate(link.bytes_per_second)}
      </Stat>
      <Stat label="Time left">{link.seconds_left === 0 ? "caught up" : duration(link.seconds_left)}</Stat>
      <Stat label="Stopped partitions">{count(link.stopped_partitions)}</Stat>
      <Stat label="Offsets copied" note={plural(link.groups, "group")}>
        {synced === null ? UNKNOWN : ago(synced)}
      </Stat>
    </Stats>
  );
}

/** The link's own lag leaves out promoted partitions, since it will never copy what they lack. */
function Promoted({ partitions }: { partitions: Partition[] }) {
  const lag = sum(partitions.map((it) => it.lag));
  const unknown = partitions.filter((it) => it.lag === null).length;
  return (
    <Stats>
      <Stat label="Promoted partitions">{count(partitions.length)}</Stat>
      <Stat label="Not copied" note={unknown > 0 ? `offsets; unknown in ${plural(unknown, "partition")}` : "offsets"}>
        {unknown === 0 ? count(lag) : lag === 0 ? "unknown" : `at least ${count(lag)}`}
      </Stat>
      <Stat label="Aborted transactions" note="open at a failover">
        {count(sum(partitions.map((it) => it.aborted_transactions)))}
      </Stat>
    </Stats>
  );
}

function LinkCards({ link }: { link: Link }) {
  const halted = partitionsOf(link.topics)
    .filter((it) => it.cause !== null)
    .sort((a, b) => Number(b.state === "stopped") - Number(a.state === "stopped"));
  const promoted = partitionsOf(link.topics.filter(({ state }) => state === "promoted"));
  const incomplete = promoted
    .filter((it) => it.lag !== 0 || it.aborted_transactions > 0)
    .sort((a, b) => (b.lag ?? 0) - (a.lag ?? 0));
  const isBehind = incomplete.some((it) => it.lag);
  const leftOut = [
    ...link.excluded_topics.map((name) => ({ kind: "topic", name, reason: "it is excluded with --exclude-topic" })),
    ...link.not_copied,
  ];
  return (
    <>
      {link.problems.map((problem) => (
        <Notice key={problem} tone="critical">
          {link.name}: {problem}
        </Notice>
      ))}
      {link.waiting_for.length > 0 && (
        <Notice tone="warning">
          The promotion of {link.name} waits: {link.waiting_for.join("; ")}
        </Notice>
      )}
      {incomplete.some((it) => it.lag !== 0) && (
        <Notice tone={isBehind ? "critical" : "warning"}>
          <strong>
            The source {isBehind ? "has" : "may have"} records that {link.name} did not copy.
          </strong>{" "}
          Copying ends with the promotion. Stop the source's producers, and save the records before you remove the
          source.
        </Notice>
      )}
      <Card
        title={`${link.name}, from ${link.source}`}
        aside={<Stage stage={link.state} isIncomplete={link.state === "promoted" && incomplete.length > 0} />}
      >
        {link.state !== "promoted" && <Copying link={link} />}
        {(link.state === "promoted" || promoted.length > 0) && <Promoted partitions={promoted} />}
      </Card>
      {incomplete.length > 0 && (
        <Card title={`What ${link.name} left behind`} aside={<Rest total={incomplete.length} />}>
          <Table label="Left behind" columns={LEFT_BEHIND} rows={incomplete.slice(0, ROWS_MAX)} rowKey={partitionKey} />
        </Card>
      )}
      {halted.length > 0 && (
        <Card title={`Partitions that ${link.name} does not copy now`} aside={<Rest total={halted.length} />}>
          <Table label="Halted partitions" columns={HALTED} rows={halted.slice(0, ROWS_MAX)} rowKey={partitionKey} />
        </Card>
      )}
      {leftOut.length > 0 && (
        <Card title={`What ${link.name} leaves out`} aside={<Rest total={leftOut.length} />}>
          <Table
            label="Left out"
            columns={NOT_COPIED}
            rows={leftOut.slice(0, ROWS_MAX)}
            rowKey={(it) => `${it.kind} ${it.name} ${it.reason}`}
          />
        </Card>
      )}
    </>
  );
}

function Links({ links }: { links: Link[] }) {
  if (links.length === 0) {
    return (
      <Card>
        <Empty title="No link">
          <code>ringmain link create NAME --source HOST:PORT --dry-run</code> shows what a link would copy.
        </Empty>
      </Card>
    );
  }
  const mirrors = links.flatMap((link) => link.topics.map((topic) => ({ ...topic, link: link.name })));
  return (
    <>
      {links.map((link) => (
        <LinkCards key={link.name} link={link} />
      ))}
      <Card title="Mirrors">
        <PagedTable label="Mirrors" columns={MIRRORS} rows={mirrors} rowKey={(topic) => topic.name} />
      </Card>
    </>
  );
}

export function LinksPage() {
  const resource = usePoll<{ items: Link[] }>("/v1/links", 3000);
  const note = (
    <>
      Topics that are copied from another cluster, with their offsets. <code>ringmain link promote</code> makes them
      writable.
    </>
  );
  return (
    <>
      <PageHeader title="Links" note={note} />
      <Loaded resource={resource}>{({ items }) => <Links links={items} />}</Loaded>
    </>
  );
}
