import { count, plural, size } from "../../lib/format";
import { setParams, useRoute } from "../../lib/router";
import { url } from "../../lib/url";
import { usePoll } from "../../lib/usePoll";
import type { Page, TopicSummary } from "../../types";
import { Badge } from "../../ui/Badge";
import { ChangeButton } from "../../ui/Button";
import { Card } from "../../ui/Card";
import { Checkbox } from "../../ui/Field";
import { Loaded } from "../../ui/Loaded";
import { Empty } from "../../ui/Notice";
import { PageHeader } from "../../ui/PageHeader";
import { Pager } from "../../ui/Pager";
import { SearchBox } from "../../ui/SearchBox";
import { type Column, Table, useListParams } from "../../ui/Table";
import { TopicName } from "../../ui/Text";
import { CreateTopic } from "./CreateTopic";
import { Replication } from "./Replication";

const COLUMNS: Column<TopicSummary>[] = [
  {
    title: "Name",
    kind: "wide",
    sort: "name",
    cell: (topic) => (
      <span class="inline">
        <TopicName name={topic.name} />
        {topic.is_internal && <Badge>Internal</Badge>}
      </span>
    ),
  },
  {
    title: "State",
    sort: "state",
    cell: (topic) => <Replication offline={topic.offline} underReplicated={topic.under_replicated} />,
  },
  { title: "Partitions", kind: "number", sort: "partitions", cell: (topic) => count(topic.partitions) },
  { title: "Replicas", kind: "number", sort: "replication_factor", cell: (topic) => topic.replication_factor },
  { title: "Size", kind: "number", sort: "size_bytes", cell: (topic) => size(topic.size_bytes) },
];

export function TopicsPage() {
  const { params } = useRoute();
  const list = useListParams();
  const { search } = list;
  const internal = params.get("internal") === "true";
  const topics = usePoll<Page<TopicSummary>>(url("/v1/topics", { ...list, internal }), 5000);
  return (
    <>
      <PageHeader title="Topics">
        <ChangeButton kind="primary" icon="plus" dialog={(close) => <CreateTopic onClose={close} />}>
          Create topic
        </ChangeButton>
      </PageHeader>
      <div class="toolbar">
        <SearchBox label="Search topics" />
        <Checkbox
          label="Show internal"
          value={internal}
          onValue={(on) => setParams({ internal: on || null, page: null })}
        />
        <span class="total">{topics.data && plural(topics.data.total, "topic")}</span>
      </div>
      <Loaded resource={topics}>
        {({ items, total }) => (
          <Card>
            {total > 0 && (
              <Table label="Topics" columns={COLUMNS} rows={items} rowKey={(topic) => topic.name} defaultSort="name" />
            )}
            {total === 0 && search && <Empty icon="search" title="No topic matches" />}
            {total === 0 && !search && <Empty title="No topics">Create one to start producing records.</Empty>}
            <Pager total={total} />
          </Card>
        )}
      </Loaded>
    </>
  );
}
