//! The problems that the nodes' schema registries report.

use super::{Finder, NodeOverview, Reports, Warning, short};

const OTHER_WRITER: &str = "schema_registry_other_writer";

impl Finder<'_> {
    pub(super) fn check_registry(&mut self, id: i32, report: &NodeOverview) {
        let Some(status) = &report.symptoms.schema_registry else {
            return;
        };
        if let Some(problem) = &status.problem {
            let summary = format!(
                "The schema registry of node {id} cannot use its topic: {}",
                short(problem)
            );
            let action = format!(
                "Known schemas are still served. Check the topic with {}.",
                self.command("topic describe _schemas")
            );
            self.add(Warning, "schema_registry_failing", summary, action);
        }
        // Every node may report it.
        if let Some(writer) = &status.other_writer
            && !self.found.iter().any(|it| it.kind == OTHER_WRITER)
        {
            let summary = "Another schema registry writes to _schemas".to_owned();
            self.add(
                Warning,
                OTHER_WRITER,
                summary,
                format!("{}.", short(writer)),
            );
        }
    }
}

/// A notice rather than a problem, since every migration passes through this state.
pub(crate) fn read_only_notice(reports: &Reports) -> Option<String> {
    let mut reports = reports.values().flatten();
    let link = reports.find_map(|it| it.symptoms.schema_registry.as_ref()?.link.as_ref())?;
    Some(format!(
        "The schema registry is read-only while link `{}` copies `_schemas`. Until you promote it, register schemas at the source.",
        short(link)
    ))
}
