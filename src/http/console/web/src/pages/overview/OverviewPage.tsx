import { compact, count, latency, plural, rate } from "../../lib/format";
import { choiceParam, setParams, useRoute } from "../../lib/router";
import { latest } from "../../lib/series";
import { url } from "../../lib/url";
import { usePoll } from "../../lib/usePoll";
import type { Overview } from "../../types";
import { Segmented } from "../../ui/Field";
import { Loaded } from "../../ui/Loaded";
import { Notice } from "../../ui/Notice";
import { PageHeader } from "../../ui/PageHeader";
import { Prose } from "../../ui/Prose";
import { Stat, Stats } from "../../ui/Stats";
import { Controllers } from "../nodes/Controllers";
import { Nodes } from "../nodes/Nodes";
import { Charts } from "./Charts";
import { HotTopics } from "./HotTopics";
import { Problems } from "./Problems";

const HEALTH = { healthy: ["good", "Healthy"], degraded: ["warning", "Degraded"], critical: ["critical", "Critical"] };

function Summary({
  overview: { health, nodes, dedicated_controllers, problems, history, topics, partitions },
}: {
  overview: Overview;
}) {
  const [tone, title] = HEALTH[health];
  const all = [...nodes, ...dedicated_controllers];
  const up = all.filter((node) => node.is_up).length;
  const unknown = all.filter((node) => node.is_up === null).length;
  const cores = nodes.reduce((cores, node) => cores + (node.stats?.cores ?? 0), 0);
  return (
    <Stats>
      <Stat label="Health" note={problems.length > 0 ? plural(problems.length, "problem") : "No problems"}>
        <span class={`health ${tone}`}>{title}</span>
      </Stat>
      <Stat label="Nodes up" note={unknown > 0 ? `${plural(unknown, "controller")} unknown` : plural(cores, "core")}>
        {up} of {all.length}
      </Stat>
      <Stat label="Topics, with internal" note={plural(partitions, "partition")}>
        {count(topics)}
      </Stat>
      <Stat label="Produced" note={`${compact(latest(history.in_records_per_second))} records/s`}>
        {rate(latest(history.in_bytes_per_second))}
      </Stat>
      <Stat label="Consumed" note="Without replication">
        {rate(latest(history.out_bytes_per_second))}
      </Stat>
      <Stat label="Produce p99" note={`p50 ${latency(latest(history.produce_p50_seconds))}`}>
        {latency(latest(history.produce_p99_seconds))}
      </Stat>
    </Stats>
  );
}

export function OverviewPage() {
  const seconds = choiceParam(useRoute().params, "window", ["900", "300", "3600"]);
  const overview = usePoll<Overview>(url("/v1/overview", { window_seconds: seconds }), 2000);
  return (
    <>
      <PageHeader title="Overview" note={`Cluster ${overview.data?.cluster_id ?? ""}`}>
        <Segmented
          label="Period"
          value={seconds}
          onValue={(window) => setParams({ window })}
          options={[
            ["300", "5 min"],
            ["900", "15 min"],
            ["3600", "1 h"],
          ]}
        />
      </PageHeader>
      <Loaded resource={overview}>
        {(data) => (
          <>
            <Summary overview={data} />
            {data.notices.map((notice) => (
              <Notice key={notice} tone="warning">
                <Prose value={notice} />
              </Notice>
            ))}
            <Problems problems={data.problems} />
            <Charts history={data.history} />
            <Nodes nodes={data.nodes} />
            <Controllers controllers={data.dedicated_controllers} />
            <HotTopics topics={data.hot_topics} />
          </>
        )}
      </Loaded>
    </>
  );
}
