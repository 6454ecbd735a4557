import { useMemo } from "preact/hooks";
import { isJson } from "../../lib/json";
import type { SchemaVersion, SubjectVersion } from "../../types";
import { CopyButton } from "../../ui/Button";
import { Card } from "../../ui/Card";
import { Json } from "../../ui/Json";
import { type Column, Table } from "../../ui/Table";
import { Name, SubjectName, Text } from "../../ui/Text";
import { prettyText, SCHEMA_TYPES } from "./schema";

/** Colours take an element for each word. */
const COLOURED_CHARS = 100_000;

const USE_COLUMNS: Column<SubjectVersion>[] = [
  { title: "Subject", kind: "wide", cell: ({ subject, version }) => <SubjectName name={subject} version={version} /> },
  { title: "Version", kind: "number", cell: ({ version }) => version },
];

const REFERENCE_COLUMNS: Column<SchemaVersion["references"][number]>[] = [
  { title: "Name", cell: ({ name }) => <Name value={name} /> },
  ...USE_COLUMNS,
];

export function Uses({ title, uses, note }: { title: string; uses: SubjectVersion[]; note?: string }) {
  return (
    <Card title={title} aside={note && <small>{note}</small>}>
      <Table label={title} columns={USE_COLUMNS} rows={uses} rowKey={(use) => `${use.subject}/${use.version}`} />
    </Card>
  );
}

export function SchemaText({ version }: { version: SchemaVersion }) {
  const { schema, schema_type, id } = version;
  const content = useMemo(
    () =>
      version.schema.length <= COLOURED_CHARS && isJson(version.schema) ? (
        <Json text={version.schema} multiline />
      ) : (
        <Text value={prettyText(version)} multiline />
      ),
    [version],
  );
  const aside = (
    <span class="inline">
      <small>
        {SCHEMA_TYPES[schema_type]} · ID {id}
      </small>
      <CopyButton label="Copy the schema" text={() => schema} />
    </span>
  );
  return (
    <Card title="Schema" aside={aside}>
      <pre class="schema">{content}</pre>
    </Card>
  );
}

export function References({ version }: { version: SchemaVersion }) {
  const { references, referenced_by, has_more_referrers } = version;
  return (
    <>
      {references.length > 0 && (
        <Card title="References">
          <Table label="References" columns={REFERENCE_COLUMNS} rows={references} rowKey={({ name }) => name} />
        </Card>
      )}
      {referenced_by.length > 0 && (
        <Uses title="Referenced by" uses={referenced_by} note={has_more_referrers ? "There are more" : undefined} />
      )}
    </>
  );
}
