//! The audit log: denials, failed log-ins and administrative changes, under the log target `audit`.

use super::acl::{Caller, Operation, ResourceType};

/// `via` is the API's name, or what else the caller has used.
pub(crate) fn denied(
    caller: Caller<'_>,
    via: &str,
    operation: Operation,
    resource: ResourceType,
    name: &str,
) {
    unimplemented!()
}

pub(crate) fn login_failed(
    address: std::net::IpAddr,
    listener: &str,
    mechanism: &str,
    user: Option<&str>,
    reason: &str,
) {
    unimplemented!()
}

/// A change that has been made. `what` must hold no secret.
pub(crate) fn changed(caller: Caller<'_>, via: &str, what: std::fmt::Arguments<'_>) {
    unimplemented!()
}
