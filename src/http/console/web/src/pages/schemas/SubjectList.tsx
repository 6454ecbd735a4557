import { url } from "../../lib/url";
import { usePoll } from "../../lib/usePoll";
import type { Incomplete, Page, SubjectSummary } from "../../types";
import { Card } from "../../ui/Card";
import { Loaded } from "../../ui/Loaded";
import { Missing } from "../../ui/Missing";
import { Empty } from "../../ui/Notice";
import { Pager } from "../../ui/Pager";
import { Prose } from "../../ui/Prose";
import { type Column, Table, useListParams } from "../../ui/Table";
import { Name, SubjectName } from "../../ui/Text";
import { SCHEMA_TYPES } from "./schema";

const COLUMNS: Column<SubjectSummary>[] = [
  { title: "Subject", kind: "wide", sort: "name", cell: ({ name }) => <SubjectName name={name} /> },
  { title: "Type", cell: ({ schema_type }) => (schema_type ? SCHEMA_TYPES[schema_type] : "–") },
  { title: "Compatibility", cell: ({ compatibility }) => <Name value={compatibility ?? "–"} /> },
  { title: "Latest version", kind: "number", cell: ({ version }) => version ?? "–" },
  { title: "ID", kind: "number", cell: ({ id }) => id ?? "–" },
];

export function useSubjects(topic?: string) {
  const resource = usePoll<Page<SubjectSummary> & Incomplete>(
    url("/v1/subjects", { ...useListParams(), topic }),
    10_000,
  );
  return { ...resource, hasRegistry: resource.error?.code !== "no_schema_registry" };
}

export function SubjectList({ subjects, empty }: { subjects: ReturnType<typeof useSubjects>; empty: string }) {
  const { search } = useListParams();
  if (!subjects.hasRegistry) {
    return (
      <Card>
        <Empty icon="schemas" title="No schema registry">
          <Prose value={`${subjects.error?.message}.`} />
        </Empty>
      </Card>
    );
  }
  return (
    <Loaded resource={subjects}>
      {({ items, total, errors }) => (
        <>
          <Missing errors={errors} />
          <Card>
            {total > 0 && (
              <Table label="Subjects" columns={COLUMNS} rows={items} rowKey={({ name }) => name} defaultSort="name" />
            )}
            {total === 0 && search && <Empty icon="search" title="No subject matches" />}
            {total === 0 && !search && (
              <Empty title="No subjects">
                <Prose value={empty} />
              </Empty>
            )}
            <Pager total={total} />
          </Card>
        </>
      )}
    </Loaded>
  );
}

export const TopicSubjects = ({ name }: { name: string }) => (
  <SubjectList subjects={useSubjects(name)} empty={`The registry has neither \`${name}-key\` nor \`${name}-value\`.`} />
);
