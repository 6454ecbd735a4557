//! Checks whether a topic's records may use a schema id.

use uuid::Uuid;

use crate::state::{Entry, State};
use crate::subject::{self, DEFAULT_CONTEXT};
use ringmain_base::schema_ids::{SchemaId, SubjectStrategy};
use ringmain_base::text::shortened;

#[derive(Debug, Clone, Copy)]
pub struct IdCheck<'a> {
    pub topic: &'a str,
    pub is_key: bool,
    pub strategy: SubjectStrategy,
}

impl IdCheck<'_> {
    /// The error is for the producer.
    pub(crate) fn check(&self, state: &State, id: SchemaId) -> Result<(), String> {
        let (ids, name) = match &id {
            SchemaId::Id(id) => (std::slice::from_ref(id), format!("id {id}")),
            SchemaId::Guid(guid) => {
                let guid = Uuid::from_bytes(*guid);
                (
                    state.ids_with_guid(DEFAULT_CONTEXT, guid),
                    format!("GUID {guid}"),
                )
            }
        };
        let mut wanted = None;
        for entry in ids
            .iter()
            .filter_map(|id| state.entry(DEFAULT_CONTEXT, *id))
        {
            let subjects = self.subjects(state, entry);
            if subjects.iter().any(|it| is_live_version(state, it, entry)) {
                return Ok(());
            }
            wanted = subjects.into_iter().next();
        }
        let subject = match wanted {
            None if self.strategy != SubjectStrategy::TopicName => {
                "a subject with its record's name".to_owned()
            }
            _ => format!(
                "the subject `{}`",
                shortened(&wanted.unwrap_or_else(|| self.subject("")))
            ),
        };
        let part = self.part();
        Err(format!(
            "the {part}'s schema, {name}, is no version of {subject}; register it there, or set confluent.{part}.schema.validation=false"
        ))
    }

    fn subjects(&self, state: &State, entry: &Entry) -> Vec<String> {
        if self.strategy == SubjectStrategy::TopicName {
            return vec![self.subject("")];
        }
        let names = state.record_names(DEFAULT_CONTEXT, entry).iter();
        names.map(|it| self.subject(it)).collect()
    }

    fn subject(&self, record_name: &str) -> String {
        match self.strategy {
            SubjectStrategy::TopicName => format!("{}-{}", self.topic, self.part()),
            SubjectStrategy::RecordName => record_name.to_owned(),
            SubjectStrategy::TopicRecordName => format!("{}-{record_name}", self.topic),
        }
    }

    fn part(&self) -> &'static str {
        if self.is_key { "key" } else { "value" }
    }
}

fn is_live_version(state: &State, subject: &str, entry: &Entry) -> bool {
    let subject = subject::normalized(subject);
    let subject = state.alias_target(&subject).unwrap_or(subject);
    let uses = &entry.uses[entry.uses.partition_point(|it| *it.0 < *subject)..];
    let mut uses = uses.iter().take_while(|it| *it.0 == *subject);
    uses.any(|(_, number)| {
        state
            .version(&subject, *number)
            .is_some_and(|it| !it.is_deleted)
    })
}
