//! Prints a reversal's plan or its result.

use serde::Serialize;

use super::checks::GroupChange;
use super::plans::TopicPlan;
use crate::link::report::print_notes;
use ringmain_base::schema_ids::SCHEMAS_TOPIC;
use ringmain_base::text::{counted, grouped};
use ringmain_client::scan::RecordCount;
use ringmain_command::output::{print_line, print_lines};
use ringmain_command::{Column, Failure, Listing};
use ringmain_links::api::Note;

const GROUP_LINES_MAX: usize = 20;

#[derive(Serialize)]
pub(super) struct Outcome {
    pub link: String,
    pub is_dry_run: bool,
    /// The topics that become mirrors in place.
    pub topics: Vec<TopicOutcome>,
    pub groups: Vec<GroupChange>,
    /// Why nothing can be changed.
    pub refusals: Vec<String>,
    pub not_copied: Vec<Note>,
}

#[derive(Serialize)]
pub(super) struct TopicOutcome {
    pub topic: String,
    /// For each partition, the offset from which the mirror copies. Empty if an earlier run has made the mirror.
    resumes_at: Vec<i64>,
    /// If they are discarded, an upper bound.
    pub uncopied_records: u64,
    /// The topic at the source that has them.
    pub kept_in: Option<String>,
    /// Whether this cluster may have, or have had, some of them. `None` if an earlier run has made the mirror.
    may_include_copied: Option<bool>,
    is_discarded: bool,
}

impl TopicOutcome {
    /// Without `counted` records, they are discarded.
    pub fn of(plan: &TopicPlan, counted: Option<u64>) -> Self {
        Self {
            topic: plan.name.clone(),
            resumes_at: plan.partitions.iter().map(|it| it.resumes_at().0).collect(),
            uncopied_records: counted.unwrap_or_else(|| plan.uncopied_offsets()),
            kept_in: None,
            may_include_copied: Some(plan.partitions.iter().any(|it| it.may_keep_copied())),
            is_discarded: counted.is_none(),
        }
    }

    pub fn of_earlier_run(topic: String, kept_in: String, records: u64) -> Self {
        Self {
            topic,
            resumes_at: Vec::new(),
            uncopied_records: records,
            kept_in: Some(kept_in),
            may_include_copied: None,
            is_discarded: false,
        }
    }
}

impl Outcome {
    /// Says how many records only the source has, and what becomes of them.
    pub fn uncopied(&self) -> String {
        let records = self.topics.iter().map(|it| it.uncopied_records).sum();
        match (records, self.topics.iter().any(|it| it.is_discarded)) {
            (0, _) => "in these topics, the source has no records that were not copied".to_owned(),
            (_, true) => format!(
                "DISCARDED, because only the source has them: {}",
                RecordCount::of_offsets(records)
            ),
            (_, false) => format!(
                "kept apart, because only the source has them: {}",
                counted(records, "record")
            ),
        }
    }

    /// `address` is the source's.
    pub fn print(&self, address: &str) -> Result<(), Failure> {
        let mut listing = Listing::new(&[
            Column::Text("TOPIC"),
            Column::Text("GOES ON AT OFFSETS"),
            Column::Number("UNCOPIED RECORDS"),
        ]);
        for it in &self.topics {
            let offsets = Vec::from_iter(it.resumes_at.iter().map(i64::to_string));
            let offsets = crate::link::listed(&offsets);
            listing.row([it.topic.clone(), offsets, grouped(it.uncopied_records)]);
        }
        if !self.topics.is_empty() {
            print_lines(&format!("{}\n", listing.text()))?;
            print_line(&self.uncopied())?;
        }
        for it in &self.topics {
            let (topic, Some(kept)) = (&it.topic, &it.kept_in) else {
                continue;
            };
            let read = format!("ringmain consume {kept} --json --bootstrap {address}");
            print_line(&match topic == SCHEMAS_TOPIC {
                true => format!(
                    "  list the schemas of {topic} with `{read}`, and register here those that you need"
                ),
                false if it.may_include_copied != Some(false) => format!(
                    "  those of {topic} may include records that were copied; read them with `{read}`, and pass only the missing ones to `ringmain produce {topic} --json`"
                ),
                false => format!(
                    "  replay those of {topic} with `{read} | ringmain produce {topic} --json`"
                ),
            })?;
        }
        for change in self.groups.iter().take(GROUP_LINES_MAX) {
            print_line(&change.describe())?;
        }
        if let more @ 1.. = self.groups.len().saturating_sub(GROUP_LINES_MAX) {
            print_line(&format!("and {more} more offsets, which --json lists"))?;
        }
        print_notes(&self.not_copied)
    }
}
