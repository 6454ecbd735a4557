//! Settings of a topic (Kafka 4.4, `LogConfig`), and Confluent's for schema validation.

use super::reasons::*;
use super::{Setting, settings};
use crate::schema_registry::STRATEGY_CLASSES;

pub(super) const ROWS: &[Setting] = settings! {
    ["cleanup.policy", List, "delete", EachOf(&["compact", "delete"]), ClusterWide,
      Effective,
      "What happens to old segments: `delete` removes them by age and size, `compact` keeps the \
       last record of each key; both may be combined."],
    ["compression.gzip.level", Int, "-1", GzipLevel, ClusterWide, Effective,
      "The gzip level used when the broker compresses; -1 is the library's own choice."],
    ["compression.lz4.level", Int, "9", Between(1, 17), ClusterWide, Inert(LZ4_LEVEL),
      "The LZ4 level used when the broker compresses."],
    ["compression.type", String, "producer", OneOf(&["uncompressed", "zstd", "lz4", "snappy",
      "gzip", "producer"]), ClusterWide, Effective,
      "The compression in which records are stored; `producer` keeps what the producer sent."],
    ["compression.zstd.level", Int, "3", Between(-131072, 22), ClusterWide,
      Effective,
      "The Zstandard level used when the broker compresses."],
    ["confluent.key.schema.validation", Boolean, "false", Any, ClusterWide, Effective,
      "Whether a key that is not null needs a schema id that is registered under its subject. Needs \
       `ringmain.schema.registry.listen` on all brokers."],
    ["confluent.key.subject.name.strategy", String, "io.confluent.kafka.serializers.subject.TopicNameStrategy",
      OneOf(&STRATEGY_CLASSES), ClusterWide, Effective,
      "How `confluent.key.schema.validation` names the subject."],
    ["confluent.value.schema.validation", Boolean, "false", Any, ClusterWide, Effective,
      "Whether a value that is not null needs a schema id that is registered under its subject. Needs \
       `ringmain.schema.registry.listen` on all brokers."],
    ["confluent.value.subject.name.strategy", String, "io.confluent.kafka.serializers.subject.TopicNameStrategy",
      OneOf(&STRATEGY_CLASSES), ClusterWide, Effective,
      "How `confluent.value.schema.validation` names the subject."],
    ["delete.retention.ms", Long, "86400000", AtLeast(0), ClusterWide, Effective,
      "How long a compacted topic keeps tombstones, in milliseconds."],
    ["errors.deadletterqueue.group.enable", Boolean, "false", Any, ClusterWide, Effective,
      "Whether share groups may use the topic as their dead-letter topic."],
    ["file.delete.delay.ms", Long, "60000", AtLeast(0), ClusterWide, Effective,
      "Delay before the files of a deleted segment or topic are removed, in milliseconds. \
       Skipped when disk space is low."],
    ["flush.messages", Long, "1", AtLeast(1), ClusterWide, Effective,
      "Number of records that triggers an fsync. Ringmain's default of 1 syncs before every \
       acknowledgement; Kafka's default never does."],
    ["flush.ms", Long, "9223372036854775807", AtLeast(0), ClusterWide, Effective,
      "Maximum time until a record is synced to disk when `flush.messages` is above 1, in \
       milliseconds."],
    ["follower.replication.throttled.replicas", List, "", ThrottledReplicas, ClusterWide,
      Effective,
      "Replicas whose fetching is throttled on the follower: `*` or a list of partition:broker."],
    ["index.interval.bytes", Int, "4096", AtLeast(0), ClusterWide, Effective,
      "Log bytes between offset index entries; smaller values speed up lookups and use more \
       memory."],
    ["internal.segment.bytes", Int, null, Any, ClusterWide, Inert(INTERNAL),
      "A segment size without a lower limit, in bytes."],
    ["leader.replication.throttled.replicas", List, "", ThrottledReplicas, ClusterWide,
      Effective,
      "Replicas whose fetching is throttled on the leader: `*` or a list of partition:broker."],
    ["local.retention.bytes", Long, "-2", AtLeast(-2), ClusterWide, Effective,
      "Size of the log kept locally once segments are in remote storage, in bytes; -2 takes \
       `retention.bytes`."],
    ["local.retention.ms", Long, "-2", AtLeast(-2), ClusterWide, Effective,
      "Age up to which segments are kept locally once they are in remote storage, in \
       milliseconds; -2 takes `retention.ms`."],
    ["max.compaction.lag.ms", Long, "9223372036854775807", AtLeast(1), ClusterWide,
      Effective,
      "The longest time that a record may stay uncompacted, in milliseconds."],
    ["max.decompressed.message.bytes", Int, "2147483639", Between(1, 2147483639), ClusterWide,
      Effective,
      "The largest record accepted in a compressed batch, after decompression, in bytes."],
    ["max.message.bytes", Int, "1048588", AtLeast(0), ClusterWide, Effective,
      "The largest record batch accepted, after compression, in bytes."],
    ["message.timestamp.after.max.ms", Long, "3600000", AtLeast(0), ClusterWide, Effective,
      "How far a record's timestamp may lie ahead of the broker's clock, in milliseconds; \
       beyond it the record is refused."],
    ["message.timestamp.before.max.ms", Long, "9223372036854775807", AtLeast(0),
      ClusterWide, Effective,
      "How far a record's timestamp may lie behind the broker's clock, in milliseconds; beyond \
       it the record is refused."],
    ["message.timestamp.type", String, "CreateTime", OneOf(&["CreateTime", "LogAppendTime"]), ClusterWide, Effective,
      "Whether record timestamps come from the producer (`CreateTime`) or the broker \
       (`LogAppendTime`)."],
    ["min.cleanable.dirty.ratio", Double, "0.5", Between(0, 1), ClusterWide,
      Effective,
      "The share of the log that must be uncompacted before compaction runs."],
    ["min.compaction.lag.ms", Long, "0", AtLeast(0), ClusterWide, Effective,
      "The shortest time that a record stays uncompacted, in milliseconds."],
    ["min.insync.replicas", Int, "1", AtLeast(1), ClusterWide, Effective,
      "How many replicas must be in sync for a produce with acks=all to succeed."],
    ["preallocate", Boolean, "false", Any, ClusterWide, Inert(PREALLOCATE),
      "Whether segment files are allocated at full size when created."],
    ["remote.copy.lag.bytes", Long, "-1", AtLeast(-1), ClusterWide, Effective,
      "How much newer data makes a closed segment due for upload, in bytes; -1 takes the local retention. \
       Either this or `remote.copy.lag.ms` is enough."],
    ["remote.copy.lag.ms", Long, "0", AtLeast(-1), ClusterWide, Effective,
      "The age at which a closed segment is due for upload, in milliseconds; -1 takes the local retention."],
    ["remote.log.copy.disable", Boolean, "false", Any, ClusterWide, Effective,
      "Whether new segments stop being copied to remote storage."],
    ["remote.log.delete.on.disable", Boolean, "false", Any, ClusterWide, Effective,
      "Whether remote data is deleted when remote storage is switched off for the topic."],
    ["remote.storage.enable", Boolean, "false", Any, ClusterWide, Effective,
      "Whether the topic's closed segments are uploaded to the object store of `ringmain.tier.url`."],
    ["retention.bytes", Long, "-1", Any, ClusterWide, Effective,
      "The size beyond which a partition's oldest segments are removed, in bytes; -1 is no \
       limit."],
    ["retention.ms", Long, "604800000", AtLeast(-1), ClusterWide, Effective,
      "The age beyond which segments are removed, in milliseconds; -1 keeps them for ever."],
    ["ringmain.leader.racks", List, "", Any, ClusterWide, Effective,
      "The racks in which the topic's partitions have their leaders, best first. If empty, any rack."],
    ["ringmain.lost.offsets", List, "", OffsetRanges, ClusterWide, Effective,
      "The offsets that consumers skip if their segment is missing on every replica, each as `PARTITION:FIRST-LAST`. \
       `ringmain topic accept-loss` adds to it."],
    ["ringmain.pool", String, "", PoolName, ClusterWide, Effective,
      "The pool of cores that the topic's partitions run on; see `ringmain.pool.NAME.cores`. If empty, \
       and on a broker without that pool, they run on the cores that are in no pool."],
    ["ringmain.rebalance.enable", Boolean, "true", Any, ClusterWide, Effective,
      "Whether the cluster may move the topic's replicas by itself, also for a repair."],
    ["ringmain.schema.ids.used", Long, "0", AtLeast(0), ClusterWide, Effective,
      "For `_schemas`: the sum of the highest schema ids of all contexts. The registry raises it. If the topic's \
       records account for less, new ids skip the difference."],
    ["segment.bytes", Int, "1073741824", AtLeast(1048576), ClusterWide, Effective,
      "The size at which a segment is rolled, in bytes."],
    ["segment.index.bytes", Int, "10485760", AtLeast(4), ClusterWide, Effective,
      "The largest size of a segment's offset index, in bytes; a full index closes the segment."],
    ["segment.jitter.ms", Long, "0", AtLeast(0), ClusterWide, Effective,
      "Maximum random time subtracted from `segment.ms` to stagger segment rolls, in \
       milliseconds."],
    ["segment.ms", Long, "604800000", AtLeast(1), ClusterWide, Effective,
      "The age at which a segment is rolled even if it is not full, in milliseconds."],
    ["unclean.leader.election.enable", Boolean, "false", Any, ClusterWide,
      Effective,
      "Whether a replica that is not in sync may lead when no other can, at the price of lost \
       records."],
};
