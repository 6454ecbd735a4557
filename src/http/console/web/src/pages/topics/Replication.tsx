import { count } from "../../lib/format";
import { Badge } from "../../ui/Badge";

/** The worst state among some partitions. */
export function Replication({ offline, underReplicated }: { offline: number; underReplicated: number }) {
  if (offline > 0) return <Badge tone="critical">{count(offline)} offline</Badge>;
  if (underReplicated > 0) return <Badge tone="warning">{count(underReplicated)} under-replicated</Badge>;
  return <Badge tone="good">In sync</Badge>;
}
