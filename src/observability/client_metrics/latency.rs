//! A client's own request latency, from the metrics that Java's clients and librdkafka have for it.

use serde::{Deserialize, Serialize};

use super::series::Point;

/// The suffixes of the metric names before `.avg` and `.max`, in order of preference.
const SOURCES: [(&str, Requests); 3] = [
    (".producer.request.latency", Requests::Produce),
    (".node.request.latency", Requests::All),
    (".fetch.manager.fetch.latency", Requests::Fetch),
];

/// Which requests a client has measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Requests {
    Produce,
    Fetch,
    All,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Latency {
    pub requests: Requests,
    /// If the client reports a latency per broker, the mean of those.
    pub mean_seconds: f64,
    pub(crate) max_seconds: Option<f64>,
}

/// The values of one push, for each of [`SOURCES`].
#[derive(Default)]
pub(super) struct Latencies([Values; SOURCES.len()]);

#[derive(Default)]
struct Values {
    means: u32,
    mean_ms: f64,
    max_ms: Option<f64>,
}

impl Latencies {
    pub fn observe(&mut self, point: &Point<'_>) {
        let (name, value_ms) = (point.name, point.value);
        if point.attributes.iter().any(is_bootstrap_node) {
            return;
        }
        // librdkafka sends 0 for an interval without requests.
        let Some((stem, statistic)) = name.rsplit_once('.').filter(|_| value_ms > 0.0) else {
            return;
        };
        let Some(source) = SOURCES.iter().position(|(end, _)| stem.ends_with(end)) else {
            return;
        };
        let values = &mut self.0[source];
        match statistic {
            "avg" => {
                values.means += 1;
                values.mean_ms += (value_ms - values.mean_ms) / f64::from(values.means);
            }
            "max" => values.max_ms = Some(values.max_ms.map_or(value_ms, |it| it.max(value_ms))),
            _ => {}
        }
    }

    pub fn best(&self) -> Option<Latency> {
        let (values, (_, requests)) = self.0.iter().zip(SOURCES).find(|(it, _)| it.means > 0)?;
        Some(Latency {
            requests,
            mean_seconds: values.mean_ms / 1000.0,
            max_seconds: values.max_ms.map(|it| it / 1000.0),
        })
    }
}

/// A bootstrap connection carries only handshakes and requests that wait, like JoinGroup. Java writes `node--1`, and
/// librdkafka `-1`.
fn is_bootstrap_node((name, value): &(String, String)) -> bool {
    let id = value.strip_prefix("node-").unwrap_or(value);
    matches!(&**name, "node_id" | "node.id") && id.starts_with('-')
}
