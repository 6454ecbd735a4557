import { choiceParam, setParams, useRoute } from "../../lib/router";
import { useTheme } from "../../lib/theme";
import { usePoll } from "../../lib/usePoll";
import type { Cores } from "../../types";
import { Card } from "../../ui/Card";
import { Segmented } from "../../ui/Field";
import { Loaded } from "../../ui/Loaded";
import { Empty } from "../../ui/Notice";
import { PageHeader } from "../../ui/PageHeader";
import { NodeCores } from "./NodeCores";
import { METRICS, type Metric, RAMPS } from "./scale";
import { windowOf } from "./timeline";

function ColourScale({ metric }: { metric: Metric }) {
  const ramp = RAMPS[useTheme()];
  return (
    <div class="colour-scale">
      <div class="ramp" style={{ background: `linear-gradient(to right, ${ramp.join()})` }} />
      <div class="ticks">
        {metric.ticks.map((tick) => (
          <span key={tick}>{tick}</span>
        ))}
      </div>
    </div>
  );
}

export function CoresPage() {
  const name = choiceParam(useRoute().params, "metric", ["load", "flush"]);
  const cores = usePoll<Cores>("/v1/cores", 1000);
  return (
    <>
      <PageHeader
        title="Cores"
        note="Each core owns its partitions and connections. Select one to see what keeps it busy."
      >
        <ColourScale metric={METRICS[name]} />
        <Segmented
          label="Metric"
          value={name}
          onValue={(metric) => setParams({ metric })}
          options={[
            ["load", METRICS.load.title],
            ["flush", METRICS.flush.title],
          ]}
        />
      </PageHeader>
      <Loaded resource={cores}>
        {({ nodes }) =>
          nodes.length > 0 ? (
            nodes.map((node) => (
              <NodeCores key={node.id} node={node} windowMs={windowOf(nodes)} metric={METRICS[name]} />
            ))
          ) : (
            <Card>
              <Empty title="This node has not joined a cluster yet" />
            </Card>
          )
        }
      </Loaded>
    </>
  );
}
