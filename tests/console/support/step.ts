import type { Tab } from "./browser";
import type { Cluster } from "./cluster";

/** Steps by what they show. They run in order, in one tab. */
export type Steps = Record<string, (tab: Tab, cluster: Cluster) => Promise<void>>;
