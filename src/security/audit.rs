//! The audit log: denials, failed log-ins and administrative changes, under the log target `audit`.
//!
//! Any client can cause denials and failed log-ins, so each kind is limited to [`EVENTS_PER_SECOND_MAX`] for the
//! process. The kind's next event reports the number of omitted ones in `suppressed`. Changes are always logged.

use std::fmt;
use std::net::IpAddr;

use ringmain_base::log::{info, warn};

use super::acl::{Caller, Operation, ResourceType};
use ringmain_base::text::{NAME_BYTES_MAX, printable, shortened_to};
use ringmain_observability::rate_limit::RateLimit;

const EVENTS_PER_SECOND_MAX: u16 = 100;
const TEXT_BYTES_MAX: usize = 8192;

/// Separate limits, so that a flood of denials does not hide an attack on passwords.
static DENIALS: RateLimit<EVENTS_PER_SECOND_MAX, 1> = RateLimit::new();
static FAILED_LOGINS: RateLimit<EVENTS_PER_SECOND_MAX, 1> = RateLimit::new();

/// `via` is the name of the API or other interface that the caller used.
pub fn denied(
    caller: Caller<'_>,
    via: &str,
    operation: Operation,
    resource: ResourceType,
    name: &str,
) {
    if let Some(admitted) = DENIALS.admit() {
        warn!(
            target: "audit",
            principal = shorten(caller.principal),
            address = %caller.address,
            api = via,
            ?operation,
            resource_type = ?resource,
            resource = shorten(name),
            suppressed = admitted.suppressed,
            "denied"
        );
    }
}

pub fn login_failed(
    address: IpAddr,
    listener: &str,
    mechanism: &str,
    user: Option<&str>,
    reason: &str,
) {
    if let Some(admitted) = FAILED_LOGINS.admit() {
        warn!(
            target: "audit",
            user = user.map(shorten),
            %address,
            listener,
            mechanism = shorten(mechanism),
            reason = cut(reason, 2 * NAME_BYTES_MAX),
            suppressed = admitted.suppressed,
            "log-in failed"
        );
    }
}

/// A change that has been made. `what` must hold no secret.
pub fn changed(caller: Caller<'_>, via: &str, what: fmt::Arguments<'_>) {
    info!(
        target: "audit",
        principal = shorten(caller.principal),
        address = %caller.address,
        api = via,
        change = cut(&what.to_string(), TEXT_BYTES_MAX),
        "changed"
    );
}

/// Escapes and truncates a client-supplied name for a log line.
pub fn shorten(name: &str) -> String {
    cut(name, NAME_BYTES_MAX)
}

fn cut(text: &str, bytes_max: usize) -> String {
    printable(&shortened_to(text, bytes_max))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped_and_cut_between_characters() {
        assert_eq!(shorten("a\nb"), r"a\nb");
        assert_eq!(shorten(&"t".repeat(249)), "t".repeat(249));
        let expected = format!("{}... (3000 bytes)", "注".repeat(85));
        assert_eq!(shorten(&"注".repeat(1000)), expected);
    }
}
