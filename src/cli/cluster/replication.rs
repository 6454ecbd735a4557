//! The part of `ringmain cluster status` that comes from the admin HTTP server of a clustered node.

use std::collections::BTreeSet;

use serde::Serialize;

use ringmain_client::ClusterInfo;
use ringmain_cluster::controller::internal_topics::Shortfall;
use ringmain_cluster::settings::differences::DifferingSetting;
use ringmain_config::secrets::HIDDEN;
use ringmain_status::balancing::BalancingStatus;
use ringmain_status::can_stop::StopCheck;
use ringmain_status::cluster::{
    BrokerState, BrokerStatus, ClusterStatus, FollowerLag, QuorumSummary,
};

#[derive(Debug, Serialize)]
pub(super) struct Replication {
    pub quorum: QuorumSummary,
    pub dedicated_controllers: Vec<BrokerStatus>,
    pub fenced_brokers: Vec<BrokerStatus>,
    pub cordoned_brokers: Vec<i32>,
    /// `None` from an earlier release.
    pub balancing: Option<BalancingStatus>,
    pub under_min_isr_partitions: Vec<String>,
    pub single_copy_topics: Vec<String>,
    pub no_spare_replica_topics: Vec<String>,
    pub short_internal_topics: Vec<Shortfall>,
    pub differing_settings: Vec<DifferingSetting>,
    pub replica_lag: Vec<FollowerLag>,
    pub stop_checks: Vec<StopCheck>,
}

impl Replication {
    pub fn new(status: ClusterStatus, stop_checks: Vec<StopCheck>) -> Self {
        Self {
            fenced_brokers: status.brokers_in(BrokerState::Fenced).cloned().collect(),
            dedicated_controllers: status.dedicated_controllers,
            quorum: status.quorum,
            cordoned_brokers: status.cordoned_brokers,
            balancing: status.balancing,
            under_min_isr_partitions: status.under_min_isr_partitions,
            single_copy_topics: status.single_copy_topics,
            no_spare_replica_topics: status.no_spare_replica_topics,
            short_internal_topics: status.short_internal_topics,
            differing_settings: status.differing_settings,
            replica_lag: status.replica_lag,
            stop_checks,
        }
    }

    /// Fills in the names that admin HTTP has hidden, where the Kafka protocol reveals them.
    pub fn name_topics(
        &mut self,
        info: &ClusterInfo,
        under_min_isr: impl FnOnce() -> Vec<String>,
        without_spare_replica: impl FnOnce() -> Vec<String>,
    ) {
        fill_hidden(&mut self.single_copy_topics, || {
            (info.topics.iter())
                .filter(|it| it.partitions.iter().any(|it| it.replicas.len() == 1))
                .map(|it| it.name.clone())
                .collect()
        });
        fill_hidden(&mut self.under_min_isr_partitions, under_min_isr);
        fill_hidden(&mut self.no_spare_replica_topics, without_spare_replica);
    }

    pub fn has_trouble(&self) -> bool {
        let is_voter = |broker: &BrokerStatus| self.quorum.voters.contains(&broker.id);
        let controllers = self.dedicated_controllers.iter();
        let fenced = controllers.filter(|it| it.state == BrokerState::Fenced);
        self.quorum.controller.is_none()
            || !self.short_internal_topics.is_empty()
            || (self.balancing.as_ref()).is_some_and(|it| it.partitions_in_too_few_racks > 0)
            || fenced.chain(&self.fenced_brokers).any(is_voter)
    }
}

fn fill_hidden(names: &mut [String], find: impl FnOnce() -> Vec<String>) {
    let known: BTreeSet<String> = names.iter().cloned().collect();
    if !known.contains(HIDDEN) {
        return;
    }
    let found = find().into_iter().filter(|it| !known.contains(it));
    let hidden = names.iter_mut().filter(|it| it.as_str() == HIDDEN);
    for (hidden, name) in hidden.zip(found) {
        *hidden = name;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_partitions_and_topics_get_the_names_that_are_known() {
        let names = |list: &[&str]| list.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>();
        let mut status = ClusterStatus::default();
        status.under_min_isr_partitions = names(&[HIDDEN, "b-0", HIDDEN]);
        status.no_spare_replica_topics = names(&[HIDDEN, HIDDEN]);
        let mut replication = Replication::new(status, Vec::new());
        replication.name_topics(
            &ClusterInfo::default(),
            || names(&["b-0", "c-0"]),
            || names(&["d"]),
        );
        assert_eq!(replication.no_spare_replica_topics, ["d", HIDDEN]);
        assert_eq!(replication.under_min_isr_partitions, ["c-0", "b-0", HIDDEN]);
    }
}
