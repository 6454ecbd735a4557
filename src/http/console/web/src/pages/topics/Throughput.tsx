import { compact, rate } from "../../lib/format";
import { topicApi } from "../../lib/url";
import { usePoll } from "../../lib/usePoll";
import type { TopicHistory } from "../../types";
import { ChartCard } from "../../ui/ChartCard";
import { Loaded } from "../../ui/Loaded";
import { Missing } from "../../ui/Missing";

export function Throughput({ name }: { name: string }) {
  const resource = usePoll<TopicHistory>(`${topicApi(name)}/throughput`, 3000);
  return (
    <Loaded resource={resource}>
      {(history) => (
        <>
          <Missing errors={history.errors} />
          <div class="columns">
            <ChartCard
              title="Throughput"
              times={history.time_ms}
              missing={history.missing}
              format={rate}
              series={[
                { label: "In", values: history.in_bytes_per_second },
                { label: "Out", values: history.out_bytes_per_second },
              ]}
            />
            <ChartCard
              title="Records produced"
              times={history.time_ms}
              missing={history.missing}
              format={compact}
              series={[{ label: "Per second", values: history.in_records_per_second }]}
            />
          </div>
        </>
      )}
    </Loaded>
  );
}
