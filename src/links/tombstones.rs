//! The source's tombstone retention. After an outage, a fetcher may start before the mirrors' settings are synced, so
//! it reads the retention from the source itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::fetcher::Assigned;
use super::topics::TOPICS_PER_REQUEST;
use ringmain_client::configs::DescribedConfig;
use ringmain_client::{Client, ClientError};
use ringmain_engine::partition::mirror::MirrorRules;

const POLICY: &str = "cleanup.policy";
const RETENTION: &str = "delete.retention.ms";

/// The retentions read on one connection, by topic.
#[derive(Default)]
pub(super) struct TombstoneRetentions(BTreeMap<Arc<str>, Retention>);

/// The fields are `None` if the topic is not compacted.
struct Retention {
    /// The mirror's retention at the time when the source's was read.
    mirror_ms: Option<i64>,
    /// Also `None` if the source does not report it.
    source_ms: Option<i64>,
}

impl TombstoneRetentions {
    /// Reads the source's retention for topics that are new, or whose mirror's retention has changed.
    pub fn refresh(
        &mut self,
        client: &mut Client,
        assignment: &[Assigned],
    ) -> Result<(), ClientError> {
        let mut names = BTreeSet::new();
        for assigned in assignment {
            let mirror_ms = assigned.rules.tombstone_retention_ms;
            if self
                .0
                .get(&assigned.topic)
                .is_none_or(|it| it.mirror_ms != mirror_ms)
            {
                let unread = Retention {
                    mirror_ms,
                    source_ms: None,
                };
                self.0.insert(Arc::clone(&assigned.topic), unread);
                names.insert(&*assigned.topic);
            }
        }
        for names in Vec::from_iter(names).chunks(TOPICS_PER_REQUEST) {
            for (topic, configs) in
                client.describe_topics_configs(names, Some(&[POLICY, RETENTION]))?
            {
                if let Some(retention) = self.0.get_mut(topic.as_str()) {
                    retention.source_ms = retention_ms(&configs.unwrap_or_default());
                }
            }
        }
        Ok(())
    }

    /// Returns the rules with the shorter of the source's and the mirror's retention.
    pub fn rules_of(&self, assigned: &Assigned) -> MirrorRules {
        let ours = assigned.rules.tombstone_retention_ms;
        let theirs = self.0.get(&assigned.topic).and_then(|it| it.source_ms);
        MirrorRules {
            tombstone_retention_ms: ours.into_iter().chain(theirs).min(),
            ..assigned.rules
        }
    }
}

/// `None` if the topic is not compacted.
pub(super) fn retention_ms(configs: &[DescribedConfig]) -> Option<i64> {
    let value = |name: &str| {
        configs
            .iter()
            .find(|it| it.name == name)
            .and_then(|it| it.value.as_deref())
    };
    value(POLICY).filter(|it| it.contains("compact"))?;
    value(RETENTION)?.parse().ok()
}
