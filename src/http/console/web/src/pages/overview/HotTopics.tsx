import { percent, rate } from "../../lib/format";
import { sum } from "../../lib/series";
import type { Overview } from "../../types";
import { Card } from "../../ui/Card";
import { Meter } from "../../ui/Meter";
import { Empty } from "../../ui/Notice";
import { type Column, Table } from "../../ui/Table";
import { TopicName } from "../../ui/Text";

type HotTopic = Overview["hot_topics"][number];

const traffic = (topic: HotTopic) => topic.in_bytes_per_second + topic.out_bytes_per_second;

export function HotTopics({ topics }: { topics: HotTopic[] }) {
  const total = sum(topics.map(traffic)) || 1;
  const columns: Column<HotTopic>[] = [
    { title: "Topic", kind: "wide", sort: (row) => row.topic, cell: (row) => <TopicName name={row.topic} /> },
    {
      title: "Share",
      kind: "measure",
      sort: traffic,
      cell: (row) => <Meter share={traffic(row) / total}>{percent(traffic(row) / total)}</Meter>,
    },
    {
      title: "In",
      kind: "number",
      sort: (row) => row.in_bytes_per_second,
      cell: (row) => rate(row.in_bytes_per_second),
    },
    {
      title: "Out",
      kind: "number",
      sort: (row) => row.out_bytes_per_second,
      cell: (row) => rate(row.out_bytes_per_second),
    },
  ];
  return (
    <Card title="Busiest topics" aside={<a href="#/topics">View all</a>}>
      {topics.length > 0 ? (
        <Table
          label="Busiest topics"
          columns={columns}
          rows={topics}
          rowKey={(row) => row.topic}
          defaultSort="-share"
          sortParam="sort_topics"
        />
      ) : (
        <Empty title="No traffic">Topics appear here while clients produce or consume.</Empty>
      )}
    </Card>
  );
}
