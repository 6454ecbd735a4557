//! Configs of a subscription to client metrics (KIP-714).

use super::{Setting, settings};

pub(crate) const ROWS: &[Setting] = settings! {
    ["interval.ms", Int, "300000", Between(100, 3_600_000), ClusterWide, Effective,
      "How often the clients push, in milliseconds."],
    ["match", List, "", Any, ClusterWide, Effective,
      "Which clients push: `ATTRIBUTE=PATTERN` pairs that must all match. Empty for all clients."],
    ["metrics", List, "", Any, ClusterWide, Effective,
      "Prefixes of the names of the metrics that the clients push; `*` for all."],
};
