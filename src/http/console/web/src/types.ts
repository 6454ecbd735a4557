// The JSON of the /v1 API, as docs/api.md describes it. Times are Unix milliseconds.

/** Offsets can exceed 2^53 only in theory; producer ids and offsets are JSON numbers. */
export type Offset = number;

/** The body of every response with a status of 400 or more. `message` says what to do. */
export interface ApiFailure {
  error: { code: string; message: string };
}

/** GET /v1/session (needs no log-in), POST /v1/session {user, password} or {token}, DELETE /v1/session. */
export interface Session {
  node_id: number;
  version: string;
  login: "none" | "password" | "token" | "password_or_token" | "certificate" | "kerberos";
  /** Null until logged in, and where there is no authentication. */
  principal: string | null;
  /** Why this caller gets no records and changes, and what to do; null if it gets them. */
  restricted: string | null;
}

/** A time for which a series lacks a node's history. `to_ms` is the end of the last such step. */
export interface MissingRange {
  node_id: number;
  from_ms: number;
  to_ms: number;
}

/** Columns of equal length. Null is a gap. */
export interface History {
  time_ms: number[];
  in_bytes_per_second: (number | null)[];
  out_bytes_per_second: (number | null)[];
  in_records_per_second: (number | null)[];
  produce_p50_seconds: (number | null)[];
  produce_p99_seconds: (number | null)[];
  missing: MissingRange[];
}

export interface Problem {
  severity: "critical" | "warning";
  kind: string;
  summary: string;
  action: string;
  topic: string | null;
  group: string | null;
  node_id: number | null;
}

export interface NodeSummary {
  id: number;
  address: string;
  rack: string | null;
  /** As the controller has last recorded it. Without a quorum, a dead node stays active. */
  state: "active" | "shutting_down" | "fenced";
  /** Whether it has responded, and is not fenced. */
  is_up: boolean;
  is_controller: boolean;
  leaders: number;
  replicas: number;
  /** Why `stats` is null. */
  error: string | null;
  stats: {
    version: string;
    /** Null from a release that has only io_uring. */
    io_backend: "io_uring" | "epoll" | null;
    uptime_seconds: number;
    cores: number;
    /** 0 to 1, the mean of its cores. */
    load: number;
    connections: number;
    in_bytes_per_second: number;
    out_bytes_per_second: number;
    disk_free_bytes: number | null;
    disk_total_bytes: number | null;
    resident_bytes: number;
  } | null;
}

export interface ControllerSummary {
  id: number;
  address: string;
  state: "active" | "fenced";
  /** Null without an active controller. */
  is_up: boolean | null;
  is_controller: boolean;
}

/** GET /v1/overview?window_seconds=900 (at most 3600). With `node`, `history` and `hot_topics` are that node's. */
export interface Overview {
  cluster_id: string;
  health: "healthy" | "degraded" | "critical";
  topics: number;
  partitions: number;
  nodes: NodeSummary[];
  dedicated_controllers: ControllerSummary[];
  problems: Problem[];
  notices: string[];
  history: History;
  /** The ten with most traffic. */
  hot_topics: { topic: string; in_bytes_per_second: number; out_bytes_per_second: number }[];
}

export interface Core {
  core: number;
  partitions: number;
  connections: number;
  in_bytes_per_second: number;
  out_bytes_per_second: number;
  /** One value for each of the node's `time_ms`; load is 0 to 1. */
  load: (number | null)[];
  flush_seconds: (number | null)[];
  /** At most five. */
  hottest: { topic: string; partition: number; in_bytes_per_second: number; out_bytes_per_second: number }[];
  pool: string | null;
  /** At most 100 topics, or the one that was asked for. */
  topics: { topic: string; partitions: number[] }[];
  /** Empty without DescribeConfigs on the cluster. */
  settings: CoreSetting[];
}

export interface CoreSetting {
  name: string;
  value: number;
  source: "broker" | "cluster-default" | "static" | "fitted" | "default";
  /** `name`, or the key that lists the core. */
  key: string;
}

/** What the node uses now, and what `ringmain bench` measured, if it has. */
export interface Limit {
  used_bytes_per_second: number;
  limit_bytes_per_second: number | null;
  measured_at_ms: number | null;
  source: "sweep" | "second_host" | "link_speed" | "other" | null;
  /** The command that measures it. */
  command: string;
}

/** What a class of background work uses of a disk. `busy` and `waiting` are shares of the time. */
export interface IoClass {
  class: string;
  bytes_per_second: number;
  busy: number;
  waiting: number;
}

/** The writes to a data directory's volume, and the directory's backlog. */
export interface Volume {
  bytes_per_second: number;
  operations_per_second: number;
  limit_bytes_per_second: number | null;
  limit_operations_per_second: number | null;
  bottleneck: "bytes" | "operations" | null;
  backlog: {
    bytes: number;
    state: "empty" | "growing" | "waiting" | "draining" | "unknown";
    drained_in_seconds: number | null;
  };
}

/** GET /v1/cores: the last two minutes. */
export interface Cores {
  nodes: {
    id: number;
    error: string | null;
    time_ms: number[];
    cores: Core[];
    /** All disks together. */
    disk: Limit | null;
    disks: (Limit & { path: string; is_offline: boolean; background: IoClass[]; volume: Volume | null })[];
    network: Limit | null;
    /** Whether only clients on the node's own host can reach it. */
    is_loopback: boolean;
    /** Null with an error. */
    version: string | null;
    pools: { name: string; cores: number[]; listeners: string[] }[];
    cores_in_use: { cores: number[]; reason: string } | null;
    warnings: string[];
  }[];
}

/** Lists take `search`, `sort`, `offset` and `limit` (default 50, at most 500). */
export interface Page<T> {
  total: number;
  items: T[];
}

/** A response that is put together from several nodes. `errors` says what is missing and why. */
export interface Incomplete {
  errors: string[];
}

/** GET /v1/clients */
export interface Clients extends Page<Client>, Incomplete {
  has_subscription: boolean;
}

export interface Client {
  node: number;
  instance_id: string;
  client_id: string;
  principal: string;
  address: string;
  software_name: string;
  software_version: string;
  idle_seconds: number;
  is_closed: boolean;
  latency: { requests: "produce" | "fetch" | "all"; mean_seconds: number; max_seconds: number | null } | null;
}

/** GET /v1/topics gives a Page of these; `internal=true` includes the internal topics. */
export interface TopicSummary {
  name: string;
  is_internal: boolean;
  partitions: number;
  replication_factor: number;
  under_replicated: number;
  offline: number;
  /** Of one replica of each partition. Null without the permission to see it. */
  size_bytes: number | null;
}

export interface Partition {
  partition: number;
  leader: number | null;
  replicas: number[];
  isr: number[];
  start_offset: Offset | null;
  end_offset: Offset | null;
  size_bytes: number | null;
  /** Only of a tiered partition. */
  tier?: { end_offset: Offset; size_bytes: number; lag_records: number | null };
}

/**
 * GET /v1/topics/{name}?offset=0&limit=500 (pages the partitions).
 * POST /v1/topics {name, partitions?, replication_factor?, configs?: Record<string, string>}.
 * PATCH /v1/topics/{name} {partitions?, configs?: Record<string, string | null>} (null resets).
 * DELETE /v1/topics/{name}. The three answer {name}.
 */
export interface Topic {
  name: string;
  id: string;
  is_internal: boolean;
  partitions: Page<Partition>;
  /** Null without the permission to see them. */
  configs: Config[] | null;
}

export interface Config {
  name: string;
  /** Null if it is not set or is sensitive. */
  value: string | null;
  source: "topic" | "broker" | "cluster" | "file" | "default";
  is_read_only: boolean;
  is_sensitive: boolean;
  /** Why it has no effect; null if it has one. */
  no_effect: string | null;
}

/** GET /v1/nodes/{id}/configs. PATCH {configs: Record<string, string | null>} (null resets) answers the same. */
export interface NodeConfigs {
  id: number;
  configs: Config[];
}

/** GET /v1/topics/{name}/throughput. Columns of equal length. Null is a gap. */
export interface TopicHistory extends Incomplete {
  time_ms: number[];
  in_bytes_per_second: (number | null)[];
  out_bytes_per_second: (number | null)[];
  in_records_per_second: (number | null)[];
  missing: MissingRange[];
}

/** The first bytes of a key, value or header value. Null stands for Kafka's null. */
export type Data = {
  base64: string;
  size: number;
  /** A key or value that names a schema has one of these two, if the node has a registry. */
  decoded?: Decoded;
  decode_error?: string;
} | null;

export interface Decoded {
  /** The first 64 KiB of `size` bytes. */
  json: string;
  size: number;
  schema_type: SchemaType;
  /** The record has one of these two. */
  schema_id: number | null;
  schema_guid: string | null;
}

export interface KafkaRecord {
  partition: number;
  offset: Offset;
  timestamp_ms: number;
  key: Data;
  value: Data;
  /** The first 256 of `header_count`. */
  headers: { key: string; value: Data }[];
  header_count: number;
}

/**
 * GET /v1/topics/{name}/records with `partition` (default: all), `from` (`start`, `end`, `latest` for the last `limit`
 * records, or an offset) or `from_time_ms` or `cursor`, `filter` (a substring of key, value or header), `hex`, `limit`
 * (default 50, at most 500) and `wait_ms` (at most 5000, to follow).
 * POST {partition?, key, value, headers?: {key, value}[], encoding?: "text" | "base64" | "schema"} answers {partition, offset}.
 * DELETE empties the topic, and answers {name, deleted}.
 * POST to records/export with {topic_id?, records: {partition, offset}[]} answers those records as JSON lines.
 */
export interface Records {
  /** Each partition's in the order of their offsets, merged by timestamp. */
  records: KafkaRecord[];
  /** Continues after what was scanned. */
  cursor: string;
  scanned: number;
  at_end: boolean;
  /** The time or byte limit ended the scan. With `from=latest`, older matches may be missing. */
  limited: boolean;
  /** With `from=latest`: partitions that may have matches, but for which `limit` leaves no room. */
  unlisted_partitions: number;
  /** Partitions that end at an open transaction. */
  held_back_partitions: number[];
  /** Partitions that could not be read. */
  errors: { partition: number; message: string }[];
  /** Why records that may have a schema were not decoded, so that the filter saw only their bytes. */
  decoding_problem: string | null;
}

/** GET /v1/groups gives an Incomplete Page of these, the highest lag first. `topic` selects those that read it. */
export interface GroupSummary {
  id: string;
  state: string;
  protocol: string;
  members: number | null;
  lag: number | null;
}

/** GET /v1/group?id=ID. The id is a query parameter, since it can be any text, such as `..`. DELETE answers {id}. */
export interface Group extends Incomplete {
  id: string;
  state: string;
  protocol: string;
  coordinator: number | null;
  members: {
    id: string;
    instance_id: string | null;
    client_id: string;
    host: string;
    assignment: { topic: string; partitions: number[] }[];
    /** Only in a Streams group. */
    process?: string;
    endpoint?: string | null;
    active_tasks?: string[];
    standby_tasks?: string[];
  }[];
  /** If true, `members` is empty because the user may not see them. */
  has_hidden_members: boolean;
  /** Only in a Streams group. */
  topology?: Subtopology[];
  offsets: {
    topic: string;
    partition: number;
    committed: Offset | null;
    end_offset: Offset | null;
    lag: number | null;
    member_id: string | null;
  }[];
}

export interface Subtopology {
  id: string;
  source_topics: string[];
  repartition_sink_topics: string[];
  changelog_topics: string[];
  repartition_source_topics: string[];
}

/** GET /v1/group/lag?id=ID. */
export interface LagHistory {
  time_ms: number[];
  lag: (number | null)[];
  missing: MissingRange[];
}

/** POST /v1/group/reset?id=ID. Nothing changes unless `execute` is true. */
export interface ResetRequest {
  topic: string;
  partitions?: number[];
  to: "earliest" | "latest" | "offset" | "time" | "shift" | "offsets";
  /** The offset, the time or the shift. */
  value?: number;
  offsets?: { partition: number; offset: Offset }[];
  /** What a preview showed. If that has changed, the response is 409 with `preview_outdated`. */
  expected?: { partition: number; current: Offset | null; target?: Offset }[];
  execute: boolean;
}

export interface Reset {
  executed: boolean;
  partitions: { topic: string; partition: number; current: Offset | null; target: Offset }[];
}

/** GET /v1/transactions gives an Incomplete Page of these, the oldest first. */
export interface OpenTransaction {
  id: string;
  state: "Ongoing" | "PrepareCommit" | "PrepareAbort";
  producer_id: number;
  producer_epoch: number;
  age_ms: number | null;
  timeout_ms: number;
  /** The partitions by topic, without the topics that the user may not describe. */
  topics: Record<string, number[]>;
}

/**
 * GET /v1/transactions/hanging?older_than_ms=900000.
 * POST /v1/transactions/abort {topic, partition, start_offset} answers {}.
 */
export interface HangingTransactions extends Incomplete {
  items: {
    topic: string;
    partition: number;
    producer_id: number;
    producer_epoch: number;
    start_offset: Offset;
    last_timestamp_ms: number;
  }[];
}

/** GET /v1/reassignments. */
export interface Reassignments {
  items: {
    topic: string;
    partition: number;
    replicas: number[];
    adding: number[];
    removing: number[];
    copied_bytes: number | null;
    total_bytes: number | null;
    /** Null for a user's reassignment. */
    goal: Goal | null;
    /** A move has either a rate and a time, or something that it waits for. */
    bytes_per_second: number | null;
    seconds_left: number | null;
    waits_for: string | null;
    wait_text: string | null;
  }[];
  balancing: {
    mode: "off" | "repair" | "continuous";
    is_paused: boolean;
    hold: "paused" | "outage" | "stop_permit" | "awaits_reports" | null;
    pending_partitions: number;
    pending_bytes: number;
    /** Null while a copy waits. */
    seconds_left: number | null;
  };
  problems: Problem[];
}

export type Goal = "repair" | "disk_space" | "rack_spread" | "leader_rack" | "balance";

export type LinkStage = "fenced" | "copying" | "draining" | "sealed" | "promoted";

/** GET /v1/links gives {items} of these. */
export interface Link {
  name: string;
  source: string;
  excluded_topics: string[];
  state: LinkStage;
  throttle_bytes_per_second: number | null;
  lag: number | null;
  bytes_per_second: number;
  seconds_left: number | null;
  stopped_partitions: number;
  groups: number;
  groups_synced_ms: number | null;
  problems: string[];
  waiting_for: string[];
  not_copied: { kind: string; name: string; reason: string }[];
  topics: {
    name: string;
    state: LinkStage;
    lag: number | null;
    partitions: {
      partition: number;
      state: string;
      cause: string | null;
      /** The end of the copied records. */
      end: Offset | null;
      /** After the promotion, the offsets that the source has beyond `end`. */
      lag: number | null;
      /** Those that were open at a failover. */
      aborted_transactions: number;
    }[];
  }[];
}

/** How a change, or its `dry_run`, would lock the caller out. */
export interface Warned {
  warnings: string[];
}

/** POST /v1/acls and POST /v1/acls/remove with {acls, dry_run?}. */
export interface AclChange extends Warned {
  acls: Acl[];
  /** How many of them existed before they were added, or did not before they were removed. */
  unchanged: number;
}

/** GET /v1/acls gives a Page of these. */
export interface Acl {
  principal: string;
  permission: "allow" | "deny";
  /** Such as `read` or `describe-configs`. */
  operation: string;
  resource: "topic" | "group" | "cluster" | "transactional-id" | "delegation-token" | "user";
  pattern: "literal" | "prefixed";
  name: string;
  host: string;
}

/**
 * GET /v1/users gives a Page of these. POST and PATCH take {name, password, mechanism?, iterations?} and answer one.
 * DELETE /v1/users?name=NAME&dry_run=false answers {name, warnings}.
 */
export interface User {
  name: string;
  credentials: { mechanism: "SCRAM-SHA-256" | "SCRAM-SHA-512"; iterations: number }[];
}

/** GET /v1/quotas gives a Page of these. PATCH {entity, quotas: Record<string, number | string | null>} answers {entity}. */
export interface Quota {
  /** A null name is the default. */
  entity: { user?: string | null; "client-id"?: string | null; ip?: string | null };
  key: string;
  limit: number;
}

export type SchemaType = "AVRO" | "PROTOBUF" | "JSON";

/** GET /v1/subjects gives an Incomplete Page of these, with their latest versions. `topic` selects that topic's. */
export interface SubjectSummary {
  name: string;
  schema_type: SchemaType | null;
  version: number | null;
  id: number | null;
  compatibility: string | null;
}

/** GET /v1/subject?name=NAME. PATCH {compatibility: string | null} and DELETE answer {name}. */
export interface Subject {
  name: string;
  /** The topic whose ACLs apply, if it exists. */
  topic: string | null;
  versions: number[];
  compatibility: string | null;
  inherits_compatibility: boolean;
}

/** GET /v1/schema?id=ID gives {versions} of these. */
export interface SubjectVersion {
  subject: string;
  version: number;
}

/** POST /v1/subject/version?name=NAME with {schema_type, schema, references?}. Null is unknown. */
export interface Registration {
  id: number;
  version: number | null;
  /** False if the subject had the schema already. */
  is_new: boolean | null;
}

/** GET /v1/subject/version?name=NAME&version=VERSION. DELETE answers {name}. */
export interface SchemaVersion extends SubjectVersion {
  id: number;
  guid: string | null;
  schema_type: SchemaType;
  schema: string;
  references: (SubjectVersion & { name: string })[];
  referenced_by: SubjectVersion[];
  has_more_referrers: boolean;
}

/** POST /v1/subject/check?name=NAME with {schema_type, schema, references?}. */
export interface Verdict {
  is_compatible: boolean;
  /** The version that refuses the schema. */
  version: number | null;
  refusals: { field: string | null; rule: string | null; description: string }[];
}
