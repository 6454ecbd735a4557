//! Figures and lists in the sentences of `bench all`.

use crate::bench::results::Offered;
use ringmain_base::text::{counted, grouped};

/// About three digits: `0.52`, `12.4`, `1,204`.
pub(super) fn figure(value: f64) -> String {
    match value {
        ..10.0 => format!("{value:.2}"),
        10.0..100.0 => format!("{value:.1}"),
        _ => grouped(value.round() as u64),
    }
}

/// `node 1`, or `nodes 1, 2`.
pub(super) fn nodes(ids: &[i32]) -> String {
    let plural = if ids.len() == 1 { "" } else { "s" };
    let ids: Vec<String> = ids.iter().map(i32::to_string).collect();
    format!("node{plural} {}", ids.join(", "))
}

/// `4 connections x 2 in flight`.
pub(super) fn offered(load: Offered) -> String {
    let connections = counted(load.connections.into(), "connection");
    format!("{connections} x {} in flight", load.in_flight)
}
