//! Detects incomplete listings: brokers list only the groups and transactions that they coordinate, and do not report
//! offline coordinators.

use kafka_protocol::ResponseError::TopicAuthorizationFailed;

use super::groups::KeyType;
use super::topics::EARLIEST;
use super::{ClientError, Cluster};
use ringmain_base::text::counted;

/// Why the brokers' lists are not known to be complete.
#[derive(Debug, thiserror::Error)]
pub enum MissingCoordinators {
    #[error(
        "`{topic}` has {} offline; `ringmain cluster status` says why",
        counted(*.count as u64, "partition")
    )]
    Offline { topic: &'static str, count: usize },
    #[error(
        "broker {broker} is down, and this user needs Describe on `{topic}` to see whether others have taken over"
    )]
    Unknown { topic: &'static str, broker: i32 },
}

impl Cluster {
    /// Runs `list`, and checks before and after it that all coordinators of this kind are online.
    pub fn with_all_coordinators<T>(
        &mut self,
        kind: KeyType,
        list: impl FnOnce(&mut Self) -> Result<T, ClientError>,
    ) -> Result<(T, Option<MissingCoordinators>), ClientError> {
        let before = self.missing_coordinators(kind)?;
        let listed = list(self)?;
        let after = self.missing_coordinators(kind)?;
        Ok((listed, after.or(before)))
    }

    fn missing_coordinators(
        &mut self,
        kind: KeyType,
    ) -> Result<Option<MissingCoordinators>, ClientError> {
        let topic = match kind {
            KeyType::Group => "__consumer_offsets",
            KeyType::Transaction => "__transaction_state",
        };
        let found = self.with_retries(|it| it.metadata(Some(&[topic])))?.topics;
        if (found.iter()).any(|it| it.error_code == TopicAuthorizationFailed.code()) {
            let broker = self.with_retries(Self::fenced_brokers)?.first().copied();
            return Ok(broker.map(|broker| MissingCoordinators::Unknown { topic, broker }));
        }
        let mut count = 0;
        for info in &found {
            // Metadata is not enough: on a single node, a corrupt partition keeps its leader.
            let partitions = info.indexes();
            let starts = self.offsets(info, &partitions, EARLIEST, false)?;
            count += starts.values().filter(|it| it.is_err()).count();
        }
        Ok((count > 0).then_some(MissingCoordinators::Offline { topic, count }))
    }
}
