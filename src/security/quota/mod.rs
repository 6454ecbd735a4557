//! Client quotas: which one applies to whom.

pub(crate) mod buckets;

use std::net::IpAddr;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum QuotaKind {
    /// `producer_byte_rate`
    Produce,
    /// `consumer_byte_rate`
    Fetch,
    /// `request_percentage`
    RequestTime,
    /// `controller_mutation_rate`
    Mutation,
}

/// The quota that applies to a request, and who shares it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Quota {
    /// In the unit of its key.
    pub limit: f64,
    /// Each user has its own budget.
    pub is_per_user: bool,
    /// Each client id has its own budget.
    pub is_per_client_id: bool,
}

/// All quotas of the cluster.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct QuotaSet {}

impl QuotaSet {
    pub fn is_empty(&self) -> bool {
        unimplemented!()
    }

    /// The most specific quota, in Kafka's order of precedence. `user` is a principal's name, without `User:`. Does not
    /// allocate.
    pub fn find(&self, kind: QuotaKind, user: &str, client_id: &str) -> Option<Quota> {
        unimplemented!()
    }

    /// `connection_creation_rate` of the address, or the default for addresses.
    pub fn connection_rate(&self, address: IpAddr) -> Option<f64> {
        unimplemented!()
    }
}
