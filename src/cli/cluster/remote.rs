//! The part of `ringmain cluster status` that only the nodes know: stalled cluster links, a failing object store, missing segments.

use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

use ringmain_command::AdminClient;
use ringmain_status::missing_records;
use ringmain_status::problems::Severity;
use ringmain_status::remote_problems::RemoteProblem;

#[derive(Default)]
pub(super) struct Problems {
    pub remote: Vec<RemoteProblem>,
    /// The summary of each problem with missing records.
    pub missing_records: Vec<String>,
    pub all: Option<Vec<Reported>>,
}

/// A problem as the console shows it.
#[derive(Debug, Deserialize)]
pub(super) struct Reported {
    pub severity: Severity,
    pub kind: String,
    pub summary: String,
    pub action: String,
    pub node_id: Option<i32>,
}

/// Returns `None` if the user may not see the console's overview, or the request times out.
pub(super) fn of_all_nodes(admin: &AdminClient, timeout: Duration) -> Option<Problems> {
    let body = admin.get("/v1/overview?window_seconds=1", timeout).ok()?;
    let overview: Value = serde_json::from_slice(&body).ok()?;
    let problems = overview["problems"].as_array()?.iter();
    let missing = problems
        .clone()
        .filter(|it| it["kind"] == missing_records::KIND);
    let all = problems
        .clone()
        .filter_map(|it| Reported::deserialize(it).ok());
    Some(Problems {
        all: Some(all.collect()),
        missing_records: missing
            .filter_map(|it| Some(it["summary"].as_str()?.to_owned()))
            .collect(),
        remote: problems
            .filter_map(|it| RemoteProblem::deserialize(it).ok())
            .collect(),
    })
}
