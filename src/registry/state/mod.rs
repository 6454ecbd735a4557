//! The state that results from replaying `_schemas`. Only `replay` changes it.
//!
//! `imports` resolves references. `repairs` has the records that make a compacted topic replay to the same state.
//! `ids` keeps lost ids from being used again, and `size` estimates the memory.

mod ids;
mod imports;
mod repairs;
mod replay;
mod size;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use uuid::Uuid;

use crate::content::Content;
use crate::record::Author;
use crate::settings::{Config, Mode};
use crate::subject::{self, DEFAULT_CONTEXT};
pub(crate) use imports::{Fingerprint, fingerprint, parsed_bytes};
use repairs::Repairs;
pub(crate) use replay::{Applied, Stored};

#[derive(Debug, Default)]
pub(crate) struct State {
    /// Each with at least one version, in ascending order.
    subjects: HashMap<Arc<str>, Vec<Version>>,
    contexts: HashMap<String, Context>,
    configs: HashMap<String, Config>,
    modes: HashMap<String, Mode>,
    repairs: Repairs,
    /// See [`Key::SkippedIds`](crate::record::Key::SkippedIds).
    skipped_ids: i32,
    /// The estimated size of the entries, the versions and the configs.
    counted_bytes: usize,
    /// Incremented when a subject may have lost an id.
    pub deletions: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Version {
    pub number: i32,
    pub id: i32,
    /// Soft deletion: the id stays readable.
    pub(crate) is_deleted: bool,
    pub timestamp_ms: i64,
    pub(crate) author: Author,
}

/// Each context has its own ids.
#[derive(Debug, Default)]
pub(crate) struct Context {
    entries: HashMap<i32, Box<Entry>>,
    /// In ascending order. Imports can give one schema several ids.
    ids_by_guid: HashMap<Uuid, Vec<i32>>,
    /// Permanently deleted ids, with their former schemas' GUIDs.
    retired: HashMap<i32, Option<Uuid>>,
    /// The highest id ever seen.
    pub(crate) highest_id: i32,
    /// Whether a `CONTEXT` record names it.
    pub(crate) is_declared: bool,
}

/// A schema with an id. It lives as long as a version has it.
#[derive(Debug)]
pub(crate) struct Entry {
    pub content: Content,
    pub guid: Uuid,
    /// The content's size in memory.
    pub size_bytes: usize,
    /// Subjects and version numbers, sorted.
    pub(crate) uses: Vec<(Arc<str>, i32)>,
    /// `None` if the schema does not parse.
    fingerprint: OnceLock<Option<Fingerprint>>,
    record_names: OnceLock<Box<[String]>>,
}

impl State {
    /// Includes soft-deleted versions. In ascending order.
    pub fn versions(&self, subject: &str) -> &[Version] {
        self.subjects.get(subject).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn live_versions(&self, subject: &str) -> impl DoubleEndedIterator<Item = &Version> {
        self.versions(subject).iter().filter(|it| !it.is_deleted)
    }

    pub fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        let versions = self.versions(subject);
        versions.get(
            versions
                .binary_search_by_key(&number, |it| it.number)
                .ok()?,
        )
    }

    pub fn latest(&self, subject: &str) -> Option<&Version> {
        self.live_versions(subject).next_back()
    }

    pub(crate) fn has_subject(&self, subject: &str, with_deleted: bool) -> bool {
        let mut versions = self.versions(subject).iter();
        versions.any(|it| with_deleted || !it.is_deleted)
    }

    /// Sorted.
    pub fn subjects(&self, is_wanted: &dyn Fn(&str) -> bool) -> Vec<&str> {
        let names = self.subjects.keys().map(|it| &**it);
        let mut subjects: Vec<&str> = names.filter(|it| is_wanted(it)).collect();
        subjects.sort_unstable();
        subjects
    }

    /// Returns the numbers of subjects and of versions, including soft-deleted ones.
    pub fn counts(&self) -> (usize, usize) {
        (
            self.subjects.len(),
            self.subjects.values().map(Vec::len).sum(),
        )
    }

    pub fn context(&self, name: &str) -> Option<&Context> {
        self.contexts.get(name)
    }

    /// Sorted, so the default context is first.
    pub(crate) fn context_names(&self) -> Vec<&str> {
        let contexts = self.contexts.iter();
        let in_use = contexts.filter(|(_, it)| it.is_declared || !it.entries.is_empty());
        let mut names: Vec<&str> = in_use.map(|it| &**it.0).chain([DEFAULT_CONTEXT]).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    pub fn entry(&self, context: &str, id: i32) -> Option<&Entry> {
        Some(self.contexts.get(context)?.entries.get(&id)?)
    }

    /// `version` must be one of the subject's.
    pub(crate) fn entry_of(&self, subject: &str, version: &Version) -> &Entry {
        let entry = self.entry(subject::context_of(subject), version.id);
        entry.expect("replay keeps the id of every version")
    }

    pub(crate) fn ids_with_guid(&self, context: &str, guid: Uuid) -> &[i32] {
        let ids = self
            .context(context)
            .and_then(|it| it.ids_by_guid.get(&guid));
        ids.map_or(&[], Vec::as_slice)
    }

    /// Returns the content's id; the lowest, if there are several.
    pub fn id_of(&self, context: &str, content: &Content) -> Option<i32> {
        let mut ids = self.ids_with_guid(context, content.guid()).iter().copied();
        ids.find(|id| {
            self.entry(context, *id)
                .is_some_and(|it| it.content == *content)
        })
    }

    /// Whether `id` identifies, or once identified, different content.
    pub(crate) fn is_id_taken(&self, context: &str, id: i32, content: &Content) -> bool {
        let retired = self.context(context).and_then(|it| it.retired.get(&id));
        match self.entry(context, id) {
            Some(entry) => entry.content != *content,
            None => retired.is_some_and(|it| *it != Some(content.guid())),
        }
    }

    /// Returns the versions that refer to a subject that `is_wanted` accepts.
    pub(crate) fn referrers(&self, is_wanted: &dyn Fn(&str) -> bool) -> Vec<Referrer<'_>> {
        let mut referrers = Vec::new();
        for (name, context) in &self.contexts {
            for entry in context.entries.values() {
                for reference in &entry.content.references {
                    let target = subject::qualified(name, &reference.subject);
                    let uses = entry.uses.iter().filter(|_| is_wanted(&target));
                    referrers.extend(uses.filter_map(|(subject, number)| {
                        Some(Referrer {
                            subject,
                            version: self.version(subject, *number)?,
                            target: (target.clone(), reference.version),
                        })
                    }));
                }
            }
        }
        referrers
    }

    pub(crate) fn own_config(&self, scope: &str) -> Option<&Config> {
        self.configs.get(scope)
    }

    /// The effective config, including inherited members.
    pub fn config(&self, scope: &str) -> Config {
        let mut config = self.own_config(scope).cloned().unwrap_or_default();
        for wider in &subject::scopes(scope)[1..] {
            self.own_config(wider).inspect(|it| config.inherit(it));
        }
        config
    }

    /// Each subject that is an alias, with its target.
    pub(crate) fn aliases(&self) -> impl Iterator<Item = (&str, String)> {
        let scopes = self.configs.keys();
        scopes.filter_map(|it| Some((&**it, self.alias_target(it)?)))
    }

    pub(crate) fn alias_target(&self, subject: &str) -> Option<String> {
        let alias = self.own_config(subject)?.alias()?;
        Some(subject::qualified(subject::context_of(subject), alias))
    }

    pub(crate) fn own_mode(&self, scope: &str) -> Option<Mode> {
        self.modes.get(scope).copied()
    }

    /// The effective mode.
    pub fn mode(&self, scope: &str) -> Mode {
        let modes = subject::scopes(scope).map(|it| self.own_mode(&it));
        let mut modes = modes.into_iter().flatten();
        let overriding = modes.clone().find(|it| *it == Mode::ReadOnlyOverride);
        overriding.or(modes.next()).unwrap_or_default()
    }

    pub(crate) fn scopes_with_modes(&self) -> impl Iterator<Item = &str> {
        self.modes.keys().map(String::as_str)
    }

    /// Keeps the former state's highest ids after a reload of the same topic, which may have lost records.
    pub(crate) fn inherit_highest_ids(&mut self, former: &Self) {
        for (name, former) in &former.contexts {
            let context = self.contexts.entry(name.clone()).or_default();
            context.highest_id = context.highest_id.max(former.highest_id);
        }
    }
}

pub(crate) struct Referrer<'a> {
    pub subject: &'a str,
    pub version: &'a Version,
    /// The subject and the version that it refers to.
    pub target: (String, i32),
}
