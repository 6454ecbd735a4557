import { structuredPatch } from "diff";
import { useMemo } from "preact/hooks";
import type { SchemaVersion } from "../../types";
import { Card } from "../../ui/Card";
import { Loaded } from "../../ui/Loaded";
import { Empty } from "../../ui/Notice";
import { Text } from "../../ui/Text";
import { prettyText, useVersion } from "./schema";

/** The comparison blocks the page. */
const TIMEOUT_MS = 1000;
const LINES_MAX = 10_000;
const CONTEXT_LINES = 8;

function comparedText(version: SchemaVersion): string {
  const references = version.references.map((it) => `Reference ${it.name}: ${it.subject}, version ${it.version}\n`);
  return `${references.join("")}${prettyText(version).trimEnd()}\n`;
}

function Line({ line }: { line: string }) {
  const Tag = line.startsWith("+") ? "ins" : line.startsWith("-") ? "del" : "span";
  return (
    <Tag>
      <Text value={`${line[0]} ${line.slice(1)}`} multiline />
    </Tag>
  );
}

function compare(from: SchemaVersion, to: SchemaVersion) {
  const options = { context: CONTEXT_LINES, timeout: TIMEOUT_MS };
  const hunks = structuredPatch("", "", comparedText(from), comparedText(to), "", "", options)?.hunks;
  if (!hunks || hunks.flatMap(({ lines }) => lines).length > LINES_MAX)
    return <Empty title="These versions differ too much to compare here">Copy both, and use a diff program.</Empty>;
  if (hunks.length === 0) return <Empty icon="check" title="These versions have the same text and references" />;
  return hunks.map(({ lines, newStart }) => (
    <pre key={newStart} class="schema difference">
      {lines.map((line, index) => (
        <Line key={index} line={line} />
      ))}
    </pre>
  ));
}

export function Difference({ name, from, to }: { name: string; from: number; to: SchemaVersion }) {
  const other = useVersion(name, from);
  const content = useMemo(() => other.data && compare(other.data, to), [other.data, to]);
  return (
    <Loaded resource={other}>
      {() => <Card title={`Changes from version ${from} to ${to.version}`}>{content}</Card>}
    </Loaded>
  );
}
