//! Applies the topic's records. It validates no schema: old topics hold invalid ones that producers still use.
//!
//! **Invariant:** a stored schema's text never changes.

use std::sync::{Arc, OnceLock};

use serde_json::{Map, Value};
use uuid::Uuid;

use super::{Entry, State, Version, fingerprint, size};
use crate::content::Content;
use crate::record::{Author, Key, SchemaValue};
use crate::settings::{Config, Mode};
use crate::subject;

/// A record as the topic has it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stored<'a> {
    pub offset: i64,
    pub timestamp_ms: i64,
    pub key: &'a [u8],
    pub value: Option<&'a [u8]>,
    pub(crate) author: Author,
}

#[cfg(any(test, fuzzing))]
impl<'a> Stored<'a> {
    pub fn of(record: &'a crate::record::Record, offset: i64) -> Self {
        Self {
            offset,
            timestamp_ms: 0,
            key: &record.key,
            value: record.value.as_deref(),
            author: record.author,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Applied {
    Done,
    /// The record changes nothing, for this reason.
    Skipped(&'static str),
    /// The record contradicts an earlier one, which stays in effect.
    Conflict(String),
}

const UNREADABLE: Applied = Applied::Skipped("it is not in a format of `_schemas`");

impl State {
    pub fn apply(&mut self, record: Stored<'_>) -> Applied {
        let Some((key, seq)) = Key::decode(record.key) else {
            return UNREADABLE;
        };
        // Karapace's tombstones are empty.
        let Some(value) = record.value.filter(|it| !it.is_empty()) else {
            self.repairs
                .note_tombstone(&key, record.key, self.has(&key));
            self.remove(&key);
            return Applied::Done;
        };
        if seq.is_some_and(|it| it != record.offset) {
            return Applied::Skipped("its `seq` is not its offset, so Redpanda skips it too");
        }
        let existed = self.has(&key);
        let applied = match &key {
            Key::Schema(subject, number) => self.put_schema(subject, *number, value, record),
            Key::Other | Key::Conflict(_) => return Applied::Done,
            _ => match serde_json::from_slice(value) {
                Ok(members) => self.put(&key, &members, seq.is_some()),
                Err(_) => UNREADABLE,
            },
        };
        self.repairs.note_value(&key, record.key, existed);
        // Schedule a repair, or compaction could let this record replace the accepted one.
        match applied {
            Applied::Conflict(_) => self.repairs.note_conflict(&key, record, value),
            Applied::Skipped(_) if existed => self.repairs.note_conflict(&key, record, value),
            _ => {}
        }
        applied
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        match key {
            Key::Schema(subject, number) => self.version(subject, *number).is_some(),
            Key::Config(scope) => self.configs.contains_key(scope),
            Key::Mode(scope) => self.modes.contains_key(scope),
            Key::Context(name) => self.context(name).is_some_and(|it| it.is_declared),
            _ => false,
        }
    }

    fn put(&mut self, key: &Key, members: &Map<String, Value>, is_redpanda: bool) -> Applied {
        let text = |name| members.get(name).and_then(Value::as_str);
        match key {
            Key::Config(scope) => {
                let config = Config::of_stored(members);
                self.remove_config(scope);
                self.counted_bytes += size::of_config(scope, &config);
                self.configs.insert(scope.clone(), config);
                // An alias may have changed.
                self.deletions += 1;
            }
            Key::Mode(scope) => match Mode::of_name(text("mode").unwrap_or_default()) {
                Ok(mode) => _ = self.modes.insert(scope.clone(), mode),
                Err(_) => return UNREADABLE,
            },
            Key::Context(name) => self.contexts.entry(name.clone()).or_default().is_declared = true,
            Key::DeleteSubject(subject) => {
                // Redpanda deletes all versions, whatever the record says.
                let last = members.get("version").and_then(Value::as_i64);
                let last = last.filter(|_| !is_redpanda).unwrap_or(i64::MAX);
                for version in self.subjects.get_mut(&**subject).into_iter().flatten() {
                    version.is_deleted |= i64::from(version.number) <= last;
                }
                self.deletions += 1;
            }
            Key::ClearSubject(scope) => self.clear_deleted(scope),
            Key::Retired(name, id) => {
                let guid = text("guid").and_then(|it| Uuid::try_parse(it).ok());
                let context = self.contexts.entry(name.clone()).or_default();
                context.retired.insert(*id, guid);
                context.highest_id = context.highest_id.max(*id);
            }
            Key::SkippedIds => {
                let count = members.get("count").and_then(Value::as_i64);
                let count = count.and_then(|it| it.try_into().ok()).unwrap_or(0);
                self.skipped_ids = self.skipped_ids.max(count);
            }
            Key::Schema(..) | Key::Conflict(_) | Key::Other => {}
        }
        Applied::Done
    }

    fn put_schema(
        &mut self,
        subject: &str,
        number: i32,
        value: &[u8],
        record: Stored<'_>,
    ) -> Applied {
        let Ok(value) = serde_json::from_slice::<SchemaValue>(value) else {
            // The id may still be in use, with a schema type that is unknown here.
            let value = serde_json::from_slice::<Value>(value).unwrap_or_default();
            if let Some(id) = value["id"].as_i64().and_then(|it| it.try_into().ok()) {
                self.raise_highest_id(subject, id);
            }
            return UNREADABLE;
        };
        let version = Version {
            number,
            id: value.id,
            is_deleted: value.deleted,
            timestamp_ms: record.timestamp_ms,
            author: record.author,
        };
        let content = value.into_content();
        self.raise_highest_id(subject, version.id);
        if record.author == Author::Other {
            if let Some(conflict) = self.conflict(subject, &version, &content) {
                return Applied::Conflict(conflict);
            }
            // The first text stays in effect, and must be the one that compaction keeps.
            let entry = self.entry(subject::context_of(subject), version.id);
            if entry.is_some_and(|it| it.content != content) {
                let key = Key::Schema(subject.to_owned(), number);
                self.repairs.note_stale(self.has(&key), key);
            }
        }
        // Compaction may have dropped the tombstone between two records of a key.
        if self
            .version(subject, number)
            .is_some_and(|it| it.id != version.id)
        {
            self.remove_version(subject, number);
        }
        self.deletions += u64::from(version.is_deleted);
        self.insert_version(subject, version, content);
        Applied::Done
    }

    fn raise_highest_id(&mut self, subject: &str, id: i32) {
        let name = subject::context_of(subject).to_owned();
        let context = self.contexts.entry(name).or_default();
        context.highest_id = context.highest_id.max(id);
    }

    /// As in Confluent's registry, the first schema with an id keeps it.
    fn conflict(&self, subject: &str, version: &Version, content: &Content) -> Option<String> {
        let (context, Version { number, id, .. }) = (subject::context_of(subject), version);
        let present = self.version(subject, *number);
        if present.is_some_and(|it| it.id != *id && it.author != Author::Other) {
            return Some(format!(
                "version {number} of `{subject}` has another id than {id}"
            ));
        }
        let is_other = match self.entry(context, *id) {
            Some(entry) => !self.is_respelled(context, &entry.content, content),
            None => self
                .retired_guid(context, *id)
                .is_some_and(|it| it != content.guid()),
        };
        is_other
            .then(|| format!("id {id}, which it gives to `{subject}`, belongs to another schema"))
    }

    /// Karapace and Redpanda may spell a schema differently when they write it again.
    fn is_respelled(&self, context: &str, first: &Content, second: &Content) -> bool {
        let print = |it: &Content| Some(fingerprint(&self.parse(context, it).ok()?, it));
        first == second
            || first.contract == second.contract
                && print(first).is_some_and(|it| Some(it) == print(second))
    }

    fn retired_guid(&self, context: &str, id: i32) -> Option<Uuid> {
        self.retired(context, id)?
    }

    fn insert_version(&mut self, subject: &str, version: Version, content: Content) {
        let known = self
            .subjects
            .get_key_value(subject)
            .map(|it| Arc::clone(it.0));
        let subject = known.unwrap_or_else(|| subject.into());
        let versions = self.subjects.entry(Arc::clone(&subject)).or_default();
        match versions.binary_search_by_key(&version.number, |it| it.number) {
            Ok(index) => return versions[index] = version,
            Err(index) => insert_sparingly(versions, index, version),
        }
        self.counted_bytes += size::of_version(&subject);
        let name = subject::context_of(&subject).to_owned();
        let context = self.contexts.entry(name).or_default();
        let entry = context.entries.entry(version.id).or_insert_with(|| {
            let (guid, size_bytes) = (content.guid(), size::of_content(&content));
            self.counted_bytes += size_bytes;
            let ids = context.ids_by_guid.entry(guid).or_default();
            insert_sparingly(ids, ids.partition_point(|it| *it < version.id), version.id);
            Box::new(Entry {
                content,
                guid,
                size_bytes,
                uses: Vec::new(),
                fingerprint: OnceLock::new(),
                record_names: OnceLock::new(),
            })
        });
        let used = (subject, version.number);
        let index = entry.uses.partition_point(|it| *it < used);
        insert_sparingly(&mut entry.uses, index, used);
    }

    fn remove(&mut self, key: &Key) {
        match key {
            Key::Schema(subject, number) => self.remove_version(subject, *number),
            Key::Config(scope) => {
                let was_set = self.remove_config(scope);
                self.deletions += u64::from(was_set);
            }
            Key::Mode(scope) => _ = self.modes.remove(scope),
            Key::Context(name) => {
                if let Some(context) = self.contexts.get_mut(name) {
                    context.is_declared = false;
                }
            }
            _ => {}
        }
    }

    fn remove_config(&mut self, scope: &str) -> bool {
        let removed = self.configs.remove(scope);
        self.counted_bytes -= removed.as_ref().map_or(0, |it| size::of_config(scope, it));
        removed.is_some()
    }

    fn remove_version(&mut self, subject: &str, number: i32) {
        let Some(versions) = self.subjects.get_mut(subject) else {
            return;
        };
        let Ok(index) = versions.binary_search_by_key(&number, |it| it.number) else {
            return;
        };
        let id = versions.remove(index).id;
        self.counted_bytes -= size::of_version(subject);
        if versions.is_empty() {
            self.subjects.remove(subject);
        }
        self.deletions += 1;
        let context = self.contexts.get_mut(subject::context_of(subject));
        let context = context.expect("a version has a context");
        let entry = context
            .entries
            .get_mut(&id)
            .expect("a version has an entry");
        entry.uses.retain(|it| (&*it.0, it.1) != (subject, number));
        if entry.uses.is_empty() {
            let ids = context.ids_by_guid.entry(entry.guid).or_default();
            ids.retain(|it| *it != id);
            if ids.is_empty() {
                context.ids_by_guid.remove(&entry.guid);
            }
            self.counted_bytes -= entry.size_bytes;
            context.entries.remove(&id);
        }
    }

    /// Confluent's registry forgets the soft-deleted versions of a scope before an import.
    fn clear_deleted(&mut self, scope: &str) {
        let mut keys = Vec::new();
        for subject in self.subjects(&|it| subject::is_in_scope(it, scope)) {
            let deleted = self.versions(subject).iter().filter(|it| it.is_deleted);
            keys.extend(deleted.map(|it| Key::Schema(subject.to_owned(), it.number)));
        }
        for key in keys {
            self.remove(&key);
            self.repairs.note_stale(true, key);
        }
    }
}

/// Most of these lists have one item, and `Vec` would allocate capacity for four.
fn insert_sparingly<T>(list: &mut Vec<T>, index: usize, item: T) {
    if list.is_empty() {
        list.reserve_exact(1);
    }
    list.insert(index, item);
}
