//! The cluster-wide limit on copying new replicas.

use std::fmt;

use serde::Serialize;

use super::snapshot::Snapshot;
use ringmain_base::units::{parse_bytes, show_bytes};
use ringmain_client::Cluster;
use ringmain_client::configs::Resource;
use ringmain_command::{Failure, print_notice};

const SETTING: &str = "ringmain.reassignment.throttled.rate";

/// In bytes per second; `None` if the cluster has no dynamic default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Rate(Option<u64>);

impl Rate {
    pub(crate) fn bytes_per_second(self) -> Option<u64> {
        self.0
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(bytes) => write!(f, "{}/s", show_bytes(bytes)),
            None => f.write_str("off"),
        }
    }
}

pub fn parse(text: &str) -> Result<Rate, String> {
    if text == "off" {
        return Ok(Rate(None));
    }
    match parse_bytes(text.trim_end_matches("/s"))? {
        0 => Err("nothing would move; give a rate such as 50MB, or `off`".to_owned()),
        bytes => Ok(Rate(Some(bytes.min(i64::MAX as u64)))),
    }
}

pub fn get(cluster: &mut Cluster) -> Result<Rate, Failure> {
    let value =
        cluster.with_failover(|it| it.home().config_value(Resource::BrokerDefault, SETTING))?;
    Ok(Rate(value.and_then(|it| it.parse().ok())))
}

pub fn set(cluster: &mut Cluster, rate: Rate) -> Result<(), Failure> {
    // Kafka would store the unknown setting, and copy at full speed.
    if cluster.broker_setting(SETTING)?.is_none() {
        return Err(Failure::run(format!(
            "these brokers have no `{SETTING}`; leave out --throttle"
        )));
    }
    let value = rate.0.map(|it| it.to_string());
    Ok(cluster.with_failover(|it| {
        it.home()
            .set_config(Resource::BrokerDefault, SETTING, value.as_deref())
    })?)
}

/// The throttle that was set before a command's `--throttle`.
pub(super) struct Former {
    pub rate: Rate,
    /// Whether another command seems to have set it, for its own moves only. The setting does not say who has set it.
    is_leftover: bool,
}

impl Former {
    /// Must be called before the command submits its moves.
    pub fn read(cluster: &mut Cluster, requested: Option<Rate>) -> Result<Self, Failure> {
        let rate = get(cluster)?;
        let is_leftover = rate.0.is_some()
            && requested.is_some()
            && (requested == Some(rate) || Snapshot::has_requested_moves(cluster)?);
        Ok(Self { rate, is_leftover })
    }

    /// Keeps the present throttle while the moves of other commands are running.
    pub fn restore(&self, cluster: &mut Cluster) -> Result<(), Failure> {
        if Snapshot::has_requested_moves(cluster)? {
            return Ok(());
        }
        if !self.is_leftover {
            return set(cluster, self.rate);
        }
        set(cluster, Rate(None))?;
        print_notice(&format!(
            "removed the throttle of {}, which an earlier command seems to have left; \
             `ringmain cluster reassignments --throttle RATE` sets one again",
            self.rate
        ));
        Ok(())
    }
}

/// For a command that has nothing to move, because the moves of its interrupted run may have ended without it.
pub(super) fn remove_leftover(cluster: &mut Cluster, requested: Rate) -> Result<(), Failure> {
    let former = Former::read(cluster, Some(requested))?;
    match former.is_leftover {
        true => former.restore(cluster),
        false => Ok(()),
    }
}

/// A throttle that outlasts the moves may have been left by a command that was killed.
pub(crate) fn mention(rate: Rate) {
    if rate.0.is_some() {
        print_notice(&format!(
            "the throttle of {rate} stays; `ringmain cluster reassignments --throttle off` removes it"
        ));
    }
}
