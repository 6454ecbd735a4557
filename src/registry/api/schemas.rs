//! `/schemas`: by id, by GUID, and all.

use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::{Api, Handled, Outcome, respond_with};
use crate::state::{Entry, Version};
use crate::{RegistryError, subject};
use ringmain_base::text::shortened;

/// Confluent's limit for one response of `/schemas`.
const LISTED_SCHEMAS_MAX: usize = 1000;
const LISTED_BYTES_MAX: usize = 16 << 20;

/// The versions of one id that the caller may see. There is at least one.
type Uses<'a> = Vec<(&'a str, &'a Version)>;

impl Api<'_> {
    pub(super) fn schema_by_id(&self, id: &str) -> Handled {
        let (subject, version) = self.find_id(id)?;
        let mut members = self.schema_json(subject, version, true)?;
        if self.params.flag("fetchMaxId") {
            let context = self.state.context(subject::context_of(subject));
            members.insert("maxId".to_owned(), context.map(|it| it.highest_id).into());
        }
        respond_with(members)
    }

    pub(super) fn text_by_id(&self, id: &str) -> Handled {
        let (subject, version) = self.find_id(id)?;
        self.text_only(subject, version)
    }

    pub(super) fn subjects_of_id(&self, id: &str) -> Handled {
        let mut subjects: Vec<&str> = self.listed_uses(id)?.iter().map(|it| it.0).collect();
        subjects.dedup();
        respond_with(self.params.page(subjects, usize::MAX)?)
    }

    pub(super) fn versions_of_id(&self, id: &str) -> Handled {
        let uses = self.params.page(self.listed_uses(id)?, usize::MAX)?;
        let shown =
            |(subject, it): (&str, &Version)| json!({"subject": subject, "version": it.number});
        respond_with(Vec::from_iter(uses.into_iter().map(shown)))
    }

    pub(super) fn schema_by_guid(&self, guid: &str) -> Handled {
        let entries = self.entries_with_guid(guid);
        let mut uses = entries.iter().flat_map(|it| self.uses(it));
        match (uses.find(|it| self.may_see(it.0)), entries.first()) {
            (Some((subject, version)), _) => {
                respond_with(self.schema_json(subject, version, false)?)
            }
            (None, Some(entry)) => Err(self.hidden(&entry.uses[0].0)),
            (None, None) => Err(RegistryError::no_schema(shortened(guid))),
        }
    }

    pub(super) fn ids_of_guid(&self, guid: &str) -> Handled {
        let shown = self
            .entries_with_guid(guid)
            .into_iter()
            .filter_map(|entry| {
                let (subject, version) = self.uses(entry).find(|it| self.may_see(it.0))?;
                Some(json!({"context": subject::context_of(subject), "id": version.id}))
            });
        respond_with(Vec::from_iter(shown))
    }

    pub(super) fn list_schemas(&self) -> Handled {
        let prefix = self.subject_prefix("");
        let with_aliases = self.params.flag("aliases");
        let mut aliases: Vec<_> = self.state.aliases().filter(|_| with_aliases).collect();
        aliases.retain(|it| subject::has_prefix(it.0, &prefix) && self.may_see(it.0));
        aliases.sort_unstable_by(|a, b| (&a.1, a.0).cmp(&(&b.1, b.0)));
        let aliases_of = |subject: &str| {
            let rest = &aliases[aliases.partition_point(|it| &*it.1 < subject)..];
            Vec::from_iter(rest.iter().take_while(|it| it.1 == subject).map(|it| it.0))
        };
        let is_wanted = |it: &str| subject::has_prefix(it, &prefix) || !aliases_of(it).is_empty();
        let mut found = Vec::new();
        for subject in self.state.subjects(&|it| is_wanted(it) && self.may_see(it)) {
            found.extend(
                self.listed_versions(subject)
                    .into_iter()
                    .map(|it| (subject, it)),
            );
        }
        let (mut listed, mut bytes) = (Vec::new(), 0);
        for (subject, version) in self.params.page(found, LISTED_SCHEMAS_MAX)? {
            let mut members = self.version_json(subject, version)?;
            if let aliases @ [_, ..] = &aliases_of(subject)[..] {
                members.insert("aliases".to_owned(), aliases.into());
            }
            let text = Value::from(members).to_string();
            bytes += text.len();
            if bytes > LISTED_BYTES_MAX {
                let message = format!(
                    "The response would exceed {LISTED_BYTES_MAX} bytes; give a lower `limit`"
                );
                return Err(RegistryError::bad_request(message));
            }
            listed.push(text);
        }
        Ok(Outcome {
            body: format!("[{}]", listed.join(",")),
            ..Outcome::default()
        })
    }

    fn listed_versions(&self, subject: &str) -> Vec<&Version> {
        let with_deleted = self.params.flag("deleted");
        let versions = self.state.versions(subject).iter();
        let mut versions: Vec<_> = versions
            .filter(|it| with_deleted || !it.is_deleted)
            .collect();
        if self.params.flag("latestOnly") {
            versions.drain(..versions.len().saturating_sub(1));
        }
        if let Some(wanted) = self.params.text("ruleType").filter(|it| !it.is_empty()) {
            let contract = |it| &self.state.entry_of(subject, it).content.contract;
            versions.retain(|it| contract(it).has_rule_of_type(wanted));
        }
        versions
    }

    fn schema_json(
        &self,
        subject: &str,
        version: &Version,
        with_subject: bool,
    ) -> Result<Map<String, Value>, RegistryError> {
        let mut members = self.version_json(subject, version)?;
        members.remove("id");
        if !with_subject || self.request.is_from_old_client {
            members.retain(|name, _| name != "subject" && name != "version");
        }
        Ok(members)
    }

    fn wanted_subject(&self) -> Option<String> {
        let name = self.params.text("subject").filter(|it| !it.is_empty());
        name.or(self.context.as_ref().map(|_| ""))
            .map(|it| self.subject(it))
    }

    /// A version with this id that the caller may see: the wanted subject's, if it has one.
    fn find_id(&self, text: &str) -> Result<(&str, &Version), RegistryError> {
        let not_found = || RegistryError::no_schema(shortened(text));
        let id: i32 = text.parse().map_err(|_| not_found())?;
        let wanted = self.wanted_subject().unwrap_or_default();
        let entry = |subject: &str| self.state.entry(subject::context_of(subject), id);
        let under = |subject: &str| {
            let uses = &entry(subject)?.uses;
            let (last, number) = uses[..uses.partition_point(|it| *it.0 <= *subject)].last()?;
            let version = self.state.version(last, *number)?;
            (**last == *subject).then_some((&**last, version))
        };
        let mut found = under(&wanted);
        if found.is_none() && !subject::is_context(&wanted) {
            found = self.namesakes(&wanted).iter().find_map(|it| under(it));
        }
        if let Some(found) = found.filter(|it| self.may_see(it.0)) {
            return Ok(found);
        }
        let entry = entry(found.map_or(&wanted, |it| it.0)).ok_or_else(not_found)?;
        let visible = self.uses(entry).find(|it| self.may_see(it.0));
        visible.ok_or_else(|| self.hidden(&entry.uses[0].0))
    }

    fn listed_uses(&self, id: &str) -> Result<Uses<'_>, RegistryError> {
        let (subject, version) = self.find_id(id)?;
        let with_deleted = self.params.flag("deleted");
        let uses = self.uses(self.state.entry_of(subject, version));
        let uses =
            uses.filter(|(subject, it)| (with_deleted || !it.is_deleted) && self.may_see(subject));
        Ok(uses.collect())
    }

    fn uses<'a>(&'a self, entry: &'a Entry) -> impl Iterator<Item = (&'a str, &'a Version)> {
        let uses = entry.uses.iter();
        uses.filter_map(|(subject, number)| {
            Some((&**subject, self.state.version(subject, *number)?))
        })
    }

    fn entries_with_guid(&self, text: &str) -> Vec<&Entry> {
        let Ok(guid) = Uuid::try_parse(text) else {
            return Vec::new();
        };
        let mut entries = Vec::new();
        for context in self.state.context_names() {
            let ids = self.state.ids_with_guid(context, guid).iter();
            entries.extend(ids.filter_map(|id| self.state.entry(context, *id)));
        }
        entries
    }
}
