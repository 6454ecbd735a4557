//! The cluster-wide limit on copying new replicas.

use std::fmt;

use serde::Serialize;

use ringmain_base::units::{parse_bytes, show_bytes};
use ringmain_client::Cluster;
use ringmain_client::configs::Resource;
use ringmain_command::Failure;
use ringmain_config::throttles::REASSIGNMENT_RATE as SETTING;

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

/// Sets a throttle that stays until it is changed.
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
