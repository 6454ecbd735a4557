//! The schema registry's part of `/metrics`.

use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::state::AdminState;
use ringmain_observability::registry::append_text;

pub fn append_metrics(state: &AdminState, text: &mut String) {
    let Some(status) = state.schema_registry() else {
        return;
    };
    let mut registry = Registry::with_prefix("ringmain_schema_registry");
    for (name, help, value) in [
        (
            "subjects",
            "Subjects, with the soft-deleted ones",
            status.subjects as i64,
        ),
        (
            "versions",
            "Versions of all subjects, with the soft-deleted ones",
            status.versions as i64,
        ),
        (
            "next_offset",
            "The offset in _schemas up to which this node has read",
            status.next_offset,
        ),
        (
            "skipped_records",
            "Records of _schemas that are unreadable or contradict earlier ones",
            status.skipped_records as i64,
        ),
        (
            "problem",
            "1 while the registry cannot read or must not write _schemas; /v1/status says why",
            status.problem.is_some().into(),
        ),
        (
            "other_writer",
            "1 for an hour after another registry has written to _schemas; stop that one",
            status.other_writer.is_some().into(),
        ),
    ] {
        registry.register(name, help, ConstGauge::new(value));
    }
    append_text(text, &registry);
}
