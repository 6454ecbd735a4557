//! Nodes that were denied ClusterAction. They retry indefinitely, so repeated denials are omitted from the audit log.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::acl::Caller;

const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Denials of further callers are all logged, within the audit log's own limit.
const CALLERS_MAX: usize = 1024;
/// Longer than a denied node waits between its attempts.
const RECENT_AGE_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct PeerDenials {
    /// By principal, address and listener.
    logged_at: HashMap<(String, IpAddr, String), Instant>,
    last: Option<(Instant, String)>,
}

impl PeerDenials {
    /// True if the denial is to be logged.
    pub fn record(&mut self, caller: Caller<'_>, listener: &str, now: Instant) -> bool {
        self.last = Some((now, caller.principal.to_owned()));
        self.logged_at.retain(|_, at| now < *at + LOG_INTERVAL);
        let key = (
            caller.principal.to_owned(),
            caller.address,
            listener.to_owned(),
        );
        let is_new = !self.logged_at.contains_key(&key);
        if is_new && self.logged_at.len() < CALLERS_MAX {
            self.logged_at.insert(key, now);
        }
        is_new
    }

    pub fn recent_principal(&self, now: Instant) -> Option<&str> {
        let (at, principal) = self.last.as_ref()?;
        (now < *at + RECENT_AGE_MAX).then_some(principal.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_caller_is_logged_once_a_minute() {
        let (mut denials, start) = (PeerDenials::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (principal, listener, seconds, is_logged) in [
            ("User:a", "CONTROLLER", 0, true),
            ("User:a", "CONTROLLER", 59, false),
            ("User:a", "INTERNAL", 59, true),
            ("User:b", "CONTROLLER", 59, true),
            ("User:a", "CONTROLLER", 60, true),
        ] {
            let caller = Caller {
                principal,
                address: [127, 0, 0, 1].into(),
            };
            let logs = denials.record(caller, listener, at(seconds));
            assert_eq!(logs, is_logged, "{principal} {listener} {seconds}");
        }
        assert_eq!(denials.recent_principal(at(69)), Some("User:a"));
        assert_eq!(denials.recent_principal(at(70)), None);
    }
}
