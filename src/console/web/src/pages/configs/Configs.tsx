import { useRoute } from "../../lib/router";
import type { Topic } from "../../types";
import { Badge } from "../../ui/Badge";
import { ChangeButton } from "../../ui/Button";
import { Card } from "../../ui/Card";
import { Empty } from "../../ui/Notice";
import { SearchBox } from "../../ui/SearchBox";
import { type Column, Table } from "../../ui/Table";
import { Name } from "../../ui/Text";
import { type Config, readable } from "./config";
import { EditConfig } from "./EditConfig";

const SOURCES = { topic: "Topic", broker: "Broker", cluster: "Cluster", file: "Config file", default: "Default" };

const isOwn = (config: Config) => Number(config.source === "topic");

export function Configs({ topic, onChange }: { topic: Topic; onChange(): void }) {
  const search = useRoute().params.get("search")?.toLowerCase() ?? "";
  if (topic.configs === null) {
    return (
      <Card>
        <Empty icon="lock" title="Not allowed">
          Seeing the configs needs the DescribeConfigs permission on this topic.
        </Empty>
      </Card>
    );
  }

  const rows = topic.configs
    .filter(({ name }) => name.includes(search))
    .sort((a, b) => isOwn(b) - isOwn(a) || a.name.localeCompare(b.name));
  const columns: Column<Config>[] = [
    { title: "Name", cell: ({ name }) => <span class="mono">{name}</span> },
    {
      title: "Value",
      kind: "wide",
      cell: ({ name, value }) => (
        <span class="inline mono">
          {value === null ? <i class="muted">not set</i> : <Name value={value} />}
          <small>{readable(name, value)}</small>
        </span>
      ),
    },
    {
      title: "Source",
      cell: ({ source }) => <Badge tone={source === "topic" ? "accent" : "neutral"}>{SOURCES[source]}</Badge>,
    },
    {
      title: "Edit",
      kind: "action",
      cell: (config) => (
        <ChangeButton
          aria-label={`Edit ${config.name}`}
          dialog={(close) => <EditConfig topic={topic.name} config={config} onChange={onChange} onClose={close} />}
        >
          Edit
        </ChangeButton>
      ),
    },
  ];
  return (
    <>
      <div class="toolbar">
        <SearchBox label="Search configs" />
      </div>
      <Card>
        {rows.length > 0 ? (
          <Table label="Configs" columns={columns} rows={rows} rowKey={({ name }) => name} />
        ) : (
          <Empty icon="search" title="No config matches" />
        )}
      </Card>
    </>
  );
}
