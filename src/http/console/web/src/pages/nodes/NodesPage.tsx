import { url } from "../../lib/url";
import { usePoll } from "../../lib/usePoll";
import type { Overview } from "../../types";
import { Loaded } from "../../ui/Loaded";
import { PageHeader } from "../../ui/PageHeader";
import { Controllers } from "./Controllers";
import { Nodes } from "./Nodes";

export function NodesPage() {
  const overview = usePoll<Overview>(url("/v1/overview", { window_seconds: 1 }), 2000);
  return (
    <>
      <PageHeader title="Nodes" note="Select a node to see its settings and traffic." />
      <Loaded resource={overview}>
        {(data) => (
          <>
            <Nodes nodes={data.nodes} />
            <Controllers controllers={data.dedicated_controllers} />
          </>
        )}
      </Loaded>
    </>
  );
}
