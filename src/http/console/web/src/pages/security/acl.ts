import type { Acl } from "../../types";

export const CLUSTER = "kafka-cluster";

/** The operations that requests on each kind of resource are checked against, besides `all`. */
export const OPERATIONS = {
  topic: ["read", "write", "create", "delete", "alter", "describe", "describe-configs", "alter-configs"],
  group: ["read", "delete", "describe", "describe-configs", "alter-configs"],
  cluster: ["create", "alter", "describe", "cluster-action", "describe-configs", "alter-configs", "idempotent-write"],
  "transactional-id": ["write", "describe", "two-phase-commit"],
} satisfies Partial<Record<Acl["resource"], string[]>>;

/** As Kafka's tools spell it: `describe-configs` becomes `DescribeConfigs`. */
export const kafkaName = (word: string) => word.replace(/(?:^|-)(.)/g, (_, letter: string) => letter.toUpperCase());
