//! One push as Prometheus series.
//!
//! Every name begins with [`PREFIX`], and decides its type: only counters end in `_total`. So no client can forge a series
//! of the broker, or give a family two types.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::latency::{Latencies, Latency};
use super::subscriptions::Assignment;
use crate::collectors::label_of;

const PREFIX: &str = "kafka_client_";
pub(super) const COUNTER_SUFFIX: &str = "_total";
/// The prefix of the standard metrics, which is stripped.
const NAMESPACE: &str = "org.apache.kafka.";

/// A data point is dropped if its metric name or an attribute name is longer, or if it has more than `ATTRIBUTES_MAX`
/// attributes.
const NAME_BYTES_MAX: usize = 200;
pub const ATTRIBUTES_MAX: usize = 16;
/// The limit per client. Series without labels have priority, since they describe the whole client.
pub(super) const SERIES_MAX: usize = 2_000;
/// The most series of one push that are considered for those `SERIES_MAX` slots.
const CANDIDATES_MAX: usize = 5 * SERIES_MAX;

/// The labels that the broker or Prometheus sets. An attribute with such a name gets `exported_` before it.
const RESERVED_LABELS: [&str; 6] = [
    "client_id",
    "client_instance_id",
    "instance",
    "job",
    "le",
    "quantile",
];
/// The attributes of a push's resource that become labels of `ringmain_client_info`.
const RESOURCE_LABELS: [&str; 3] = ["client_rack", "group_id", "transactional_id"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Gauge,
    Sum { is_monotonic: bool, is_delta: bool },
}

/// One value of a metric, as the client sent it.
#[derive(Debug, Clone, PartialEq)]
pub struct Point<'a> {
    pub name: &'a str,
    pub kind: Kind,
    pub attributes: &'a [(String, String)],
    pub value: f64,
}

/// Data points that did not become series.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Dropped {
    pub unsupported: u64,
    pub unrequested: u64,
    pub(crate) client_limit: u64,
    pub(crate) node_limit: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub name: Box<str>,
    /// In the text format, each after a comma.
    pub labels: Box<str>,
}

#[derive(Debug, Clone)]
pub(super) struct Series {
    pub key: Key,
    pub value: f64,
    /// For a sum of deltas, which survives pushes that omit it: when a push last included it.
    summed_at: Option<Instant>,
}

/// The retained state of a client's pushes.
#[derive(Debug, Default)]
pub struct Pushed {
    pub(super) series: Vec<Series>,
    /// As in [`Key`].
    pub(super) resource_labels: String,
    pub latency: Option<Latency>,
}

/// A push that is being decoded.
pub struct Push<'a> {
    assignment: &'a Assignment<'a>,
    /// Each value, and whether it is a delta.
    points: BTreeMap<Key, (f64, bool)>,
    resource: BTreeMap<&'static str, String>,
    latencies: Latencies,
    pub dropped: Dropped,
}

impl<'a> Push<'a> {
    pub fn new(assignment: &'a Assignment<'a>) -> Self {
        Self {
            assignment,
            points: BTreeMap::new(),
            resource: BTreeMap::new(),
            latencies: Latencies::default(),
            dropped: Dropped::default(),
        }
    }

    pub fn add_resource_attribute(&mut self, name: &str, value: &str) {
        if let Some(name) = RESOURCE_LABELS.into_iter().find(|it| *it == name) {
            self.resource
                .entry(name)
                .or_insert_with(|| label_of(value).into_owned());
        }
    }

    pub fn add(&mut self, point: &Point<'_>) {
        // Java sends NaN for a statistic without samples.
        if !point.value.is_finite() {
            return;
        }
        let mut names = point
            .attributes
            .iter()
            .map(|(name, _)| &**name)
            .chain([point.name]);
        let is_counter = matches!(
            point.kind,
            Kind::Sum {
                is_monotonic: true,
                ..
            }
        );
        if point.attributes.len() > ATTRIBUTES_MAX
            || names.any(|it| !(1..=NAME_BYTES_MAX).contains(&it.len()))
            || (is_counter && point.value < 0.0)
        {
            self.dropped.unsupported += 1;
            return;
        }
        if !self.assignment.includes(point.name) {
            self.dropped.unrequested += 1;
            return;
        }
        self.latencies.observe(point);
        if self.points.len() >= CANDIDATES_MAX {
            self.dropped.client_limit += 1;
            return;
        }
        let key = Key {
            name: metric_name(point.name, is_counter).into(),
            labels: labels(point.attributes).into(),
        };
        let is_delta = matches!(point.kind, Kind::Sum { is_delta: true, .. });
        let earlier = self.points.entry(key).or_insert((0.0, is_delta));
        *earlier = (
            point.value + if is_delta { earlier.0 } else { 0.0 },
            is_delta,
        );
    }

    /// Returns the client's series after this push, in order of retention priority. The push replaces all series except
    /// sums of deltas, which survive for `retention` without a new point.
    pub(super) fn apply(mut self, before: &Pushed, now: Instant, retention: Duration) -> Pushed {
        let mut series = Vec::new();
        for old in &before.series {
            match (old.summed_at, self.points.get_mut(&old.key)) {
                (Some(_), Some((delta, true))) => *delta += old.value,
                (Some(at), None) if now < at + retention => series.push(old.clone()),
                _ => {}
            }
        }
        series.extend(
            self.points
                .into_iter()
                .map(|(key, (value, is_delta))| Series {
                    key,
                    value: value.clamp(f64::MIN, f64::MAX),
                    summed_at: is_delta.then_some(now),
                }),
        );
        series.sort_by(|a, b| (a.key.labels.len(), &a.key).cmp(&(b.key.labels.len(), &b.key)));
        let mut resource_labels = String::new();
        for (name, value) in &self.resource {
            append_label(&mut resource_labels, name, value);
        }
        Pushed {
            series,
            resource_labels,
            latency: self.latencies.best(),
        }
    }
}

fn metric_name(name: &str, is_counter: bool) -> String {
    let name = PREFIX.to_owned() + &snake_case(name.strip_prefix(NAMESPACE).unwrap_or(name));
    match (is_counter, name.ends_with(COUNTER_SUFFIX)) {
        (true, false) => name + COUNTER_SUFFIX,
        (false, true) => name + "_value",
        _ => name,
    }
}

fn labels(attributes: &[(String, String)]) -> String {
    let mut sorted = BTreeMap::new();
    for (name, value) in attributes {
        let mut name = snake_case(name);
        if !name.starts_with(|it: char| it.is_ascii_lowercase())
            || RESERVED_LABELS.contains(&&*name)
        {
            name.insert_str(0, "exported_");
        }
        sorted.entry(name).or_insert(value);
    }
    let mut text = String::new();
    for (name, value) in sorted {
        append_label(&mut text, &name, &label_of(value));
    }
    text
}

/// Leaves out an empty value, which to Prometheus is the same as none.
pub(super) fn append_label(text: &mut String, name: &str, value: &str) {
    if !value.is_empty() {
        let value = value
            .replace('\\', r"\\")
            .replace('"', "\\\"")
            .replace('\n', r"\n");
        text.extend([",", name, "=\"", &value, "\""]);
    }
}

fn snake_case(name: &str) -> String {
    let safe = |it: char| match it.is_ascii_alphanumeric() {
        true => it.to_ascii_lowercase(),
        false => '_',
    };
    name.chars().map(safe).collect()
}
