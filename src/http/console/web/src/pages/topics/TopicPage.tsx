import { useState } from "preact/hooks";
import { plural, size } from "../../lib/format";
import { choiceParam, useRoute } from "../../lib/router";
import { sum } from "../../lib/series";
import { topicApi, topicLink, url } from "../../lib/url";
import { usePoll } from "../../lib/usePoll";
import type { Topic } from "../../types";
import { ChangeButton } from "../../ui/Button";
import { Card } from "../../ui/Card";
import { Loaded } from "../../ui/Loaded";
import { Empty } from "../../ui/Notice";
import { PageHeader } from "../../ui/PageHeader";
import { useListParams } from "../../ui/Table";
import { Tabs } from "../../ui/Tabs";
import { Configs } from "../configs/Configs";
import { ProduceRecord } from "../records/ProduceRecord";
import { RecordBrowser } from "../records/RecordBrowser";
import { TopicSubjects } from "../schemas/SubjectList";
import { AddPartitions } from "./AddPartitions";
import { Consumers } from "./Consumers";
import { DeleteTopic } from "./DeleteTopic";
import { EmptyTopic } from "./EmptyTopic";
import { Partitions } from "./Partitions";
import { Throughput } from "./Throughput";
import { TopicCores } from "./TopicCores";

const TABS = {
  partitions: "Partitions",
  records: "Records",
  schemas: "Schemas",
  consumers: "Consumers",
  throughput: "Throughput",
  configs: "Configs",
  cores: "Cores",
};

function describe({ id, partitions: { total, items } }: Topic): string {
  const sizes = items.map((partition) => partition.size_bytes);
  const sizeIsKnown = items.length === total && !sizes.includes(null);
  const facts = [
    plural(total, "partition"),
    items[0] && plural(items[0].replicas.length, "replica"),
    sizeIsKnown && size(sum(sizes)),
    `ID ${id}`,
  ];
  return facts.filter(Boolean).join(" · ");
}

function Actions({ topic, onChange, onEmptied }: { topic: Topic; onChange(): void; onEmptied(): void }) {
  return (
    <>
      <ChangeButton kind="danger" dialog={(close) => <DeleteTopic name={topic.name} onClose={close} />}>
        Delete topic
      </ChangeButton>
      <ChangeButton
        kind="danger"
        dialog={(close) => <EmptyTopic name={topic.name} onChange={onEmptied} onClose={close} />}
      >
        Empty topic
      </ChangeButton>
      <ChangeButton dialog={(close) => <AddPartitions topic={topic} onChange={onChange} onClose={close} />}>
        Add partitions
      </ChangeButton>
      <ChangeButton kind="primary" icon="plus" dialog={(close) => <ProduceRecord topic={topic} onClose={close} />}>
        Produce record
      </ChangeButton>
    </>
  );
}

function TopicConfigs({ topic: { name, configs }, onChange }: { topic: Topic; onChange(): void }) {
  if (configs !== null)
    return <Configs owner={{ source: "topic", api: topicApi(name) }} configs={configs} onChange={onChange} />;
  return (
    <Card>
      <Empty icon="lock" title="Not allowed">
        Seeing the configs needs the DescribeConfigs permission on this topic.
      </Empty>
    </Card>
  );
}

export function TopicPage({ name }: { name: string }) {
  const tab = choiceParam(useRoute().params, "tab", [
    "partitions",
    "records",
    "schemas",
    "consumers",
    "throughput",
    "configs",
    "cores",
  ]);
  const { sort, offset, limit } = useListParams();
  const resource = usePoll<Topic>(
    url(topicApi(name), tab === "partitions" ? { sort, offset, limit } : { offset: 0, limit }),
    3000,
  );
  const { data, reload } = resource;
  // The record browser starts anew whenever this changes.
  const [timesEmptied, setTimesEmptied] = useState(0);
  function onEmptied() {
    setTimesEmptied((times) => times + 1);
    reload();
  }
  return (
    <>
      <PageHeader title={name} parent={{ title: "Topics", href: "#/topics" }} note={data ? describe(data) : "\u00a0"}>
        {data && !data.is_internal && <Actions topic={data} onChange={reload} onEmptied={onEmptied} />}
      </PageHeader>
      <Tabs
        current={tab}
        tabs={Object.entries(TABS).map(([id, title]) => ({ id, title, href: topicLink(name, { tab: id }) }))}
      />
      <Loaded resource={resource}>
        {(topic) => (
          <>
            {tab === "partitions" && <Partitions topic={topic} />}
            {tab === "records" && <RecordBrowser key={timesEmptied} topic={topic} />}
            {tab === "schemas" && <TopicSubjects name={topic.name} />}
            {tab === "consumers" && <Consumers name={topic.name} />}
            {tab === "throughput" && <Throughput name={topic.name} />}
            {tab === "configs" && <TopicConfigs topic={topic} onChange={reload} />}
            {tab === "cores" && <TopicCores name={topic.name} />}
          </>
        )}
      </Loaded>
    </>
  );
}
