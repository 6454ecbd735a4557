//! Soft and permanent deletion of versions, subjects and contexts.

use std::collections::HashSet;

use serde_json::{Value, json};

use super::request::version_number;
use super::{Api, Handled, Outcome};
use crate::record::{Key, Record};
use crate::state::Version;
use crate::{RegistryError, subject};
use ringmain_base::text::shortened;
use ringmain_security::acl::Operation;

const PERMANENT_ADVICE: &str = "was soft deleted. Set permanent=true to delete permanently";
const SOFT_ADVICE: &str = "was not deleted first before being permanently deleted";

impl Api<'_> {
    pub(super) fn delete_version(&self, subject: &str, version: &str) -> Handled {
        self.require(Operation::Delete, subject)?;
        let (number, is_permanent) = (version_number(version)?, self.params.flag("permanent"));
        if !self.state.has_subject(subject, true) {
            return Err(RegistryError::no_subject(subject));
        }
        let version = match number {
            Some(number) => self.state.version(subject, number),
            None => self.state.latest(subject),
        };
        let version = version.ok_or_else(|| RegistryError::no_version(number.unwrap_or(-1)))?;
        let number = version.number;
        if version.is_deleted != is_permanent {
            let (code, advice) = if is_permanent {
                (40407, SOFT_ADVICE)
            } else {
                (40406, PERMANENT_ADVICE)
            };
            return Err(RegistryError::about(
                code,
                subject,
                format!("Version {number} {advice}"),
            ));
        }
        self.check_writable(subject)?;
        self.check_unreferenced(&[(subject, version)], is_permanent)?;
        let records = match is_permanent {
            true => self.removal(
                &[(subject, version)],
                self.state.versions(subject).len() == 1,
            ),
            false => {
                let deleted = Version {
                    is_deleted: true,
                    ..*version
                };
                vec![self.state.rewritten(subject, &deleted)]
            }
        };
        let change = format!(
            "{} version {number} of subject {subject}",
            verb(is_permanent)
        );
        Ok(Outcome::changing(&number.into(), records, change))
    }

    pub(super) fn delete_subject(&self, subject: &str) -> Handled {
        self.require(Operation::Delete, subject)?;
        let (all, is_permanent) = (self.state.versions(subject), self.params.flag("permanent"));
        let last = all
            .last()
            .ok_or_else(|| RegistryError::no_subject(subject))?;
        if self.state.has_subject(subject, false) == is_permanent {
            let (code, advice) = if is_permanent {
                (40405, SOFT_ADVICE)
            } else {
                (40404, PERMANENT_ADVICE)
            };
            return Err(RegistryError::about(code, subject, advice));
        }
        self.check_writable(subject)?;
        let versions = all.iter().filter(|it| it.is_deleted == is_permanent);
        let versions: Vec<_> = versions.map(|it| (subject, it)).collect();
        self.check_unreferenced(&versions, is_permanent)?;
        let records = match is_permanent {
            true => self.removal(&versions, true),
            // Cover all versions up to the last, since compaction drops the subject's earlier DELETE_SUBJECT record.
            false => vec![Record::delete_subject(subject, last.number)],
        };
        let numbers: Vec<i32> = versions.iter().map(|it| it.1.number).collect();
        let change = format!("{} subject {subject}", verb(is_permanent));
        Ok(Outcome::changing(&json!(numbers), records, change))
    }

    pub(super) fn delete_context(&self, context: &str) -> Handled {
        self.require_cluster()?;
        if !self
            .state
            .subjects(&|it| subject::context_of(it) == context)
            .is_empty()
        {
            let context = shortened(context);
            let message = format!(
                "The context '{context}' is not empty; delete its subjects permanently first"
            );
            return Err(RegistryError::new(42211, message));
        }
        let records = self.state.tombstones(&Key::Context(context.to_owned()));
        Ok(Outcome {
            body: String::new(),
            ..Outcome::changing(&Value::Null, records, format!("delete context {context}"))
        })
    }

    /// References among `versions` do not count. Soft-deleted referrers count only against permanent deletion.
    pub(super) fn check_unreferenced(
        &self,
        versions: &[(&str, &Version)],
        is_permanent: bool,
    ) -> Result<(), RegistryError> {
        let subjects: HashSet<&str> = versions.iter().map(|it| it.0).collect();
        let going: HashSet<_> = versions.iter().map(|it| (it.0, it.1.number)).collect();
        let referrers = self.state.referrers(&|it| subjects.contains(it));
        let blocking = referrers.iter().filter(|it| {
            going.contains(&(&*it.target.0, it.target.1))
                && !going.contains(&(it.subject, it.version.number))
                && (is_permanent || !it.version.is_deleted)
        });
        let Some(first) = blocking.min_by_key(|it| (it.version.id, &it.target)) else {
            return Ok(());
        };
        Err(RegistryError::new(
            42206,
            format!(
                "One or more references exist to version {} of subject '{}', such as the schema with id {}; {} those first",
                first.target.1,
                shortened(&first.target.0),
                first.version.id,
                verb(is_permanent),
            ),
        ))
    }

    /// Deletes versions permanently. They are sorted by subject and number, and in one context unless the scope is global.
    pub(super) fn removal(
        &self,
        versions: &[(&str, &Version)],
        with_settings: bool,
    ) -> Vec<Record> {
        let going: HashSet<_> = versions.iter().map(|it| (it.0, it.1.number)).collect();
        let (mut records, mut seen) = (Vec::new(), HashSet::new());
        // Retire the ids first, so that a crash cannot free an id.
        for (subject, version) in versions {
            let (context, entry) = (
                subject::context_of(subject),
                self.state.entry_of(subject, version),
            );
            if seen.insert((context, version.id))
                && entry.uses.iter().all(|it| going.contains(&(&*it.0, it.1)))
            {
                records.push(Record::retired(context, version.id, Some(entry.guid)));
            }
        }
        // Later versions may refer to earlier ones.
        for (subject, version) in versions.iter().rev() {
            records.extend(
                self.state
                    .tombstones(&Key::Schema((*subject).to_owned(), version.number)),
            );
        }
        if let Some((subject, _)) = versions.first().filter(|_| with_settings) {
            records.extend(self.state.tombstones(&Key::Config((*subject).to_owned())));
            records.extend(self.state.tombstones(&Key::Mode((*subject).to_owned())));
        }
        records
    }
}

fn verb(is_permanent: bool) -> &'static str {
    if is_permanent {
        "permanently delete"
    } else {
        "delete"
    }
}
