//! Whether the node is ready, and the reason that it reports while it is not.

use std::time::Duration;

use ringmain_base::log::warn;

use super::{Action, ControlPlane};
use crate::image::{DEFAULT_REPLICATION_FACTOR, ELECTION_SETTINGS, NUM_PARTITIONS};
use crate::settings::balancing_settings_of_controller;
use crate::store::MetadataFiles;
use ringmain_base::NodeId;
use ringmain_base::compact::SortCompact;
use ringmain_config::cluster::format_voters;
use ringmain_config::{BrokerSettings, Entries, replicas};
use ringmain_observability::rate_limit::RateLimit;

/// A reason is logged once it has lasted from one check to the next.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Readiness {
    pub was_ready: bool,
    has_compared_defaults: bool,
    /// The voters that this node's list was last compared with.
    compared_voters: Vec<NodeId>,
    next_check: Duration,
    reason: Option<String>,
    /// Limits the warnings about the current reason.
    warnings: RateLimit<1, 30>,
}

impl<F: MetadataFiles> ControlPlane<F> {
    pub(super) fn not_ready(&self) -> Option<String> {
        if self.shutdown.is_some() {
            return Some("the node is stopping".to_owned());
        }
        self.waiting_for_cluster().or_else(|| {
            let is_registered = self
                .image()
                .registration(self.settings.node)
                .is_some_and(|it| it.incarnation == self.settings.incarnation);
            let is_broker = self.settings.cluster.has_broker_role;
            let reason = match &self.broker {
                None if !is_broker => "the controller is starting",
                None => "the shards are starting",
                Some(it)
                    if it.lifecycle.is_active_in(it.publisher.published())
                        && it.lifecycle.is_active_in(self.image()) =>
                {
                    return None;
                }
                Some(_) if !is_broker => "waiting for the active controller to register this one",
                Some(_) if is_registered => "this broker is fenced",
                Some(_) => "waiting for the controller to register this broker",
            };
            Some(match self.quorum.failure_at_leader() {
                Some(failure) => format!("{reason}: {failure}"),
                None => reason.to_owned(),
            })
        })
    }

    /// Until all voters have registered, new topics would be placed on too few brokers.
    pub(super) fn waiting_for_cluster(&self) -> Option<String> {
        if let Some(reason) = self.quorum.waiting_for() {
            return Some(reason);
        }
        let status = self.quorum.status();
        let missing: Vec<String> = status
            .voters
            .iter()
            .filter(|it| self.image().registration(**it).is_none())
            .map(|it| format!("node {it}"))
            .collect();
        (!missing.is_empty()).then(|| format!("waiting for {} to register", missing.join(", ")))
    }

    pub(super) fn poll_readiness(&mut self) {
        let is_active =
            |it: &super::LocalBroker| it.lifecycle.is_active_in(it.publisher.published());
        if !self.readiness.was_ready
            && self.broker.as_ref().is_some_and(is_active)
            && self.not_ready().is_none()
        {
            self.readiness.was_ready = true;
            self.warn_of_too_few_brokers();
            self.actions.push(Action::Ready);
        }
        self.compare_defaults();
        if self.now < self.readiness.next_check
            || self.shutdown.is_some()
            || !self.settings.cluster.is_clustered()
        {
            return;
        }
        self.readiness.next_check = self.now + CHECK_INTERVAL;
        let reason = if self.broker.is_some() {
            self.not_ready()
        } else {
            self.waiting_for_cluster()
        };
        if reason.is_none() {
            self.compare_voters();
        }
        if reason != self.readiness.reason {
            self.readiness.reason = reason;
            self.readiness.warnings = RateLimit::new();
        } else if let Some(reason) = reason
            && self.readiness.warnings.admit_at(self.now).is_some()
        {
            warn!("not ready: {reason}");
        }
    }

    /// A single node has already warned when it loaded its configuration.
    fn warn_of_too_few_brokers(&self) {
        if !self.settings.cluster.is_clustered() || !self.settings.cluster.has_broker_role {
            return;
        }
        let (mut static_entries, name) = (
            self.settings.static_entries.clone(),
            DEFAULT_REPLICATION_FACTOR,
        );
        if let Some(factor) = self
            .image()
            .controller_setting::<i16>(name, &static_entries)
        {
            static_entries.insert(name.to_owned(), factor.to_string());
        }
        let settings = BrokerSettings {
            static_entries,
            dynamic_default_entries: self.image().broker_default_overrides().clone(),
            dynamic_broker_entries: Entries::new(),
        };
        for (_, warning) in replicas::unsatisfied(&settings, self.image().brokers().len()) {
            warn!("{warning}");
        }
    }

    fn compare_voters(&mut self) {
        let voters = self.quorum.status().voters;
        let mut listed: Vec<NodeId> = self
            .settings
            .cluster
            .voters
            .iter()
            .map(|(node, _)| *node)
            .collect();
        listed.sort_compact();
        // Does not suggest a list of one voter, which would make this node run alone.
        let is_outdated = !listed.is_empty() && voters != listed && voters.len() > 1;
        if is_outdated && voters != self.readiness.compared_voters {
            warn!(
                "controller.quorum.voters disagrees with the quorum, whose voters are {}; update the setting, \
                 or use `ringmain cluster add-voter` or `remove-voter`",
                format_voters(&self.quorum.voters()).escape_debug()
            );
        }
        self.readiness.compared_voters = voters;
    }

    fn compare_defaults(&mut self) {
        let image = self.quorum.image();
        let Some(defaults) = image
            .election_defaults()
            .filter(|_| self.readiness.was_ready && !self.readiness.has_compared_defaults)
        else {
            return;
        };
        self.readiness.has_compared_defaults = true;
        let file = &self.settings.static_entries;
        for name in [DEFAULT_REPLICATION_FACTOR, NUM_PARTITIONS] {
            if let Some(own) = file.get(name).and_then(|it| it.trim().parse::<i32>().ok())
                && let Some(value) = image.controller_setting::<i32>(name, file)
                && value != own
                && self.settings.cluster.has_broker_role
            {
                warn!(
                    "`{name}` is {own} in this node's configuration, but the controller's value {value} applies to all \
                     topics that are not auto-created; set the same value in all files"
                );
            }
        }
        let settings = |entries: &Entries| BrokerSettings {
            static_entries: entries.clone(),
            dynamic_default_entries: image.broker_default_overrides().clone(),
            dynamic_broker_entries: Entries::new(),
        };
        let (cluster, own) = (settings(defaults), settings(&self.settings.static_entries));
        for name in ELECTION_SETTINGS {
            if let (Some(cluster), Some(own)) = (cluster.value(name), own.value(name))
                && cluster != own
                && (self.settings.cluster.has_broker_role
                    || self.settings.static_entries.contains_key(name))
            {
                warn!(
                    "`{name}` is {own} in this node's configuration, but the cluster's value {cluster} is in force; \
                     the safest value of all files counts, so upgrade and restart the other nodes with the same one"
                );
            }
        }
        for &name in balancing_settings_of_controller(image, defaults) {
            if file.contains_key(name) && cluster.value(name) != own.value(name) {
                warn!(
                    "`{name}` in this node's configuration has no effect, because the active controller's file counts \
                     for all nodes; give all files the same value, or use `ringmain config set`"
                );
            }
        }
    }
}
