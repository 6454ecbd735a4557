//! Configs of a group (Kafka 4.1, `GroupConfig`).

use super::reasons::{SHARE, STREAMS};
use super::{Setting, settings};

pub(in crate::config) const ROWS: &[Setting] = settings! {
    ["consumer.heartbeat.interval.ms", Int, "5000", AtLeast(1), Medium, ClusterWide, Effective,
      "How often members of the consumer group (KIP-848) send a heartbeat, in milliseconds."],
    ["consumer.session.timeout.ms", Int, "45000", AtLeast(1), Medium, ClusterWide, Effective,
      "How long a silent member of the consumer group (KIP-848) is kept, in milliseconds."],
    ["share.auto.offset.reset", String, "latest", Any, Medium, ClusterWide, Inert(SHARE),
      "Where the share group starts: `earliest`, `latest` or `by_duration:PnDTnHnMn.nS`."],
    ["share.heartbeat.interval.ms", Int, "5000", AtLeast(1), Medium, ClusterWide, Inert(SHARE),
      "How often members of the share group send a heartbeat, in milliseconds."],
    ["share.isolation.level", String, "read_uncommitted",
      OneOf(&["read_committed", "read_uncommitted"]), Medium, ClusterWide, Inert(SHARE),
      "Whether the share group gets records of open and aborted transactions."],
    ["share.record.lock.duration.ms", Int, "30000", AtLeast(1000), Medium, ClusterWide,
      Inert(SHARE),
      "How long a member of the share group holds a record, in milliseconds."],
    ["share.session.timeout.ms", Int, "45000", AtLeast(1), Medium, ClusterWide, Inert(SHARE),
      "How long a silent member of the share group is kept, in milliseconds."],
    ["streams.heartbeat.interval.ms", Int, "5000", AtLeast(1), Medium, ClusterWide, Inert(STREAMS),
      "How often members of the streams group send a heartbeat, in milliseconds."],
    ["streams.num.standby.replicas", Int, "0", AtLeast(0), Medium, ClusterWide, Inert(STREAMS),
      "How many standby replicas each task of the streams group has."],
    ["streams.session.timeout.ms", Int, "45000", AtLeast(1), Medium, ClusterWide, Inert(STREAMS),
      "How long a silent member of the streams group is kept, in milliseconds."],
};
