import { latency, rate } from "../../lib/format";
import type { History } from "../../types";
import { ChartCard } from "../../ui/ChartCard";

export function Charts({ history }: { history: History }) {
  return (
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
        title="Produce latency"
        times={history.time_ms}
        missing={history.missing}
        format={latency}
        empty="No produce requests in this period"
        series={[
          { label: "p50", values: history.produce_p50_seconds },
          { label: "p99", values: history.produce_p99_seconds },
        ]}
      />
    </div>
  );
}
