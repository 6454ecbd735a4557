import { url } from "../../lib/url";
import { usePoll } from "../../lib/usePoll";
import type { Cores } from "../../types";
import { Card } from "../../ui/Card";
import { Loaded } from "../../ui/Loaded";
import { Empty } from "../../ui/Notice";
import { Prose } from "../../ui/Prose";
import { Placement } from "../cores/Placement";

function NodeCard({ node }: { node: Cores["nodes"][number] }) {
  const cores = node.cores.filter(({ topics }) => topics.length > 0);
  if (cores.length === 0 && node.error === null) return null;
  return (
    <Card title={`Node ${node.id}`}>
      {node.error === null ? (
        <Placement node={node} cores={cores} ofTopic />
      ) : (
        <Empty icon="alert" title="No data from this node">
          <Prose value={node.error} />
        </Empty>
      )}
    </Card>
  );
}

/** The cores that have the topic's partitions. */
export function TopicCores({ name }: { name: string }) {
  const resource = usePoll<Cores>(url("/v1/cores", { topic: name }), 3000);
  return (
    <Loaded resource={resource}>{({ nodes }) => nodes.map((node) => <NodeCard key={node.id} node={node} />)}</Loaded>
  );
}
