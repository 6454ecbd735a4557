//! The part of `ringmain cluster status` about stalled cluster links and a failing object store.

use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

use ringmain_base::text::printable;
use ringmain_services::admin::remote_problems::RemoteProblem;
use ringmain_tools::command::AdminClient;

/// `None` if the caller may not see the console's overview, or it does not come in time.
pub(super) fn of_all_nodes(admin: &AdminClient, timeout: Duration) -> Option<Vec<RemoteProblem>> {
    let body = admin.get("/v1/overview?window_seconds=1", timeout).ok()?;
    let overview: Value = serde_json::from_slice(&body).ok()?;
    let problems = overview["problems"].as_array()?.iter();
    Some(
        problems
            .filter_map(|it| RemoteProblem::deserialize(it).ok())
            .collect(),
    )
}

pub(super) fn text(problems: &[RemoteProblem]) -> String {
    let paragraph =
        |it: &RemoteProblem| format!("\n\n{}\n  {}", printable(&it.summary), it.kind.action());
    problems.iter().map(paragraph).collect()
}
