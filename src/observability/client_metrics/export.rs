//! The clients' series in Prometheus' text format. Their names are not known in advance, and lack the registry's prefix.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use super::Client;
use super::instances::Instance;
use super::series::{COUNTER_SUFFIX, Dropped, Pushed, Series, append_label};
use crate::audience::Audience;

const PUSHED_HELP: &str = "Pushed by clients (KIP-714)";

pub(super) fn append(
    text: &mut String,
    instances: &[Instance],
    dropped: Dropped,
    audience: &Audience,
) {
    // Writing to a string does not fail.
    let _ = append_totals(text, instances, dropped);
    if audience.sees_all_names() {
        let _ = append_series(text, instances);
    }
}

/// The labels on each of the client's series, in the text format.
pub(super) fn client_labels(client: &Client) -> String {
    let mut labels = format!("client_instance_id=\"{}\"", client.instance_id);
    append_label(&mut labels, "client_id", &client.client_id);
    labels
}

/// The labels that only `ringmain_client_info` has, each preceded by a comma.
pub(super) fn info_labels(client: &Client, pushed: &Pushed) -> String {
    let mut labels = pushed.resource_labels.clone();
    append_label(&mut labels, "principal", &client.principal);
    append_label(
        &mut labels,
        "address",
        &client.address.ip().to_canonical().to_string(),
    );
    append_label(&mut labels, "software_name", &client.software_name);
    append_label(&mut labels, "software_version", &client.software_version);
    labels
}

/// The size of a pushed metric's HELP and TYPE lines.
pub(super) fn description_bytes(name: &str) -> usize {
    "# HELP  \n# TYPE  \n".len() + 2 * name.len() + PUSHED_HELP.len() + type_of(name).len()
}

fn describe(text: &mut String, name: &str, kind: &str, help: &str) -> fmt::Result {
    writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}")
}

fn append_totals(text: &mut String, instances: &[Instance], dropped: Dropped) -> fmt::Result {
    let series = instances.iter().map(|it| it.pushed.series.len()).sum();
    let bytes = instances.iter().map(Instance::bytes).sum();
    for (name, help, value) in [
        (
            "ringmain_client_instances",
            "Clients that have recently sent a telemetry request",
            instances.len(),
        ),
        (
            "ringmain_client_series",
            "Series that clients have pushed",
            series,
        ),
        (
            "ringmain_client_series_bytes",
            "What those series use of ringmain.metrics.max.client.bytes",
            bytes,
        ),
    ] {
        describe(text, name, "gauge", help)?;
        writeln!(text, "{name} {value}")?;
    }
    let name = "ringmain_client_dropped_points_total";
    describe(
        text,
        name,
        "counter",
        "Pushed data points that are not exported",
    )?;
    for (reason, count) in [
        ("unsupported", dropped.unsupported),
        ("unrequested", dropped.unrequested),
        ("client_limit", dropped.client_limit),
        ("node_limit", dropped.node_limit),
    ] {
        writeln!(text, "{name}{{reason=\"{reason}\"}} {count}")?;
    }
    Ok(())
}

fn append_series(text: &mut String, instances: &[Instance]) -> fmt::Result {
    let exported = instances.iter().filter(|it| !it.pushed.series.is_empty());
    let exported: Vec<_> = exported.map(|it| (it, client_labels(&it.client))).collect();
    if !exported.is_empty() {
        describe(
            text,
            "ringmain_client_info",
            "gauge",
            "Who has pushed series",
        )?;
    }
    let mut families = BTreeMap::<&str, Vec<(&str, &Series)>>::new();
    for (Instance { client, pushed, .. }, labels) in &exported {
        let more = info_labels(client, pushed);
        writeln!(text, "ringmain_client_info{{{labels}{more}}} 1")?;
        for series in &pushed.series {
            families
                .entry(&series.key.name)
                .or_default()
                .push((labels.as_str(), series));
        }
    }
    for (name, family) in families {
        describe(text, name, type_of(name), PUSHED_HELP)?;
        for (labels, Series { key, value, .. }) in family {
            // `Debug` gives a very large or small number an exponent, where `Display` gives it 300 digits.
            writeln!(text, "{name}{{{labels}{}}} {value:?}", key.labels)?;
        }
    }
    Ok(())
}

fn type_of(name: &str) -> &'static str {
    if name.ends_with(COUNTER_SUFFIX) {
        "counter"
    } else if ["_bucket", "_count", "_sum"]
        .iter()
        .any(|it| name.ends_with(it))
    {
        // Prometheus reserves these suffixes for histograms, and objects to a gauge that has one.
        "untyped"
    } else {
        "gauge"
    }
}
