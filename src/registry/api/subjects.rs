//! Reads of subjects, their versions and contexts.

use super::request::version_number;
use super::{Api, Handled, Outcome, respond_with};
use crate::state::Version;
use crate::{RegistryError, subject};
use ringmain_security::acl::Operation;

impl Api<'_> {
    pub(super) fn list_subjects(&self) -> Handled {
        let prefix = self.subject_prefix(subject::ANY_CONTEXT);
        let (with_deleted, only_deleted) =
            (self.params.flag("deleted"), self.params.flag("deletedOnly"));
        let is_wanted = |subject: &str| {
            let is_listed = match self.state.has_subject(subject, false) {
                true => !only_deleted,
                false => with_deleted || only_deleted,
            };
            is_listed && subject::has_prefix(subject, &prefix) && self.may_see(subject)
        };
        let subjects = self
            .params
            .page(self.state.subjects(&is_wanted), usize::MAX)?;
        (self.budget).respond(
            subjects
                .iter()
                .map(|it| size_of::<String>() + it.len())
                .sum(),
        )?;
        respond_with(subjects)
    }

    pub(super) fn list_contexts(&self) -> Handled {
        let prefix = self.params.text("contextPrefix").unwrap_or_default();
        let mut names = self.state.context_names();
        names.retain(|it| it.starts_with(prefix));
        respond_with(self.params.page(names, usize::MAX)?)
    }

    pub(super) fn list_versions(&self, subject: &str) -> Handled {
        self.require(Operation::Describe, subject)?;
        let [with_deleted, only_deleted, as_negative] =
            ["deleted", "deletedOnly", "deletedAsNegative"].map(|it| self.params.flag(it));
        if !self
            .state
            .has_subject(subject, with_deleted || only_deleted)
        {
            return Err(RegistryError::no_subject(subject));
        }
        let shown = |version: &Version| match version.is_deleted {
            true if as_negative => Some(version.number.saturating_neg()),
            true => (with_deleted || only_deleted).then_some(version.number),
            false => (as_negative || !only_deleted).then_some(version.number),
        };
        let numbers = self.state.versions(subject).iter().filter_map(shown);
        respond_with(self.params.page(numbers.collect(), usize::MAX)?)
    }

    pub(super) fn version(&self, subject: &str, version: &str) -> Handled {
        let (subject, version) =
            self.find_version(subject, version, self.params.flag("deleted"))?;
        respond_with(self.version_json(&subject, version)?)
    }

    pub(super) fn version_text(&self, subject: &str, version: &str) -> Handled {
        let (subject, version) =
            self.find_version(subject, version, self.params.flag("deleted"))?;
        self.text_only(&subject, version)
    }

    pub(super) fn referenced_by(&self, subject: &str, version: &str) -> Handled {
        let (subject, version) = self.find_version(subject, version, true)?;
        let with_deleted = self.params.flag("deleted");
        let mut referrers = self.state.referrers(&|it| it == subject);
        referrers
            .retain(|it| it.target.1 == version.number && (with_deleted || !it.version.is_deleted));
        let mut ids: Vec<i32> = referrers.iter().map(|it| it.version.id).collect();
        ids.sort_unstable();
        ids.dedup();
        respond_with(self.params.page(ids, usize::MAX)?)
    }

    /// The latest version whose metadata has each `key` with its `value`.
    pub(super) fn latest_with_metadata(&self, subject: &str) -> Handled {
        self.require(Operation::Describe, subject)?;
        let with_deleted = self.params.flag("deleted");
        let is_wanted = |version: &&Version| {
            let contract = &self.state.entry_of(subject, version).content.contract;
            let mut pairs = self.params.all("key").zip(self.params.all("value"));
            (with_deleted || !version.is_deleted)
                && contract.metadata.is_some()
                && pairs.all(|(key, value)| contract.property(key) == Some(value))
        };
        match self.state.versions(subject).iter().rfind(is_wanted) {
            Some(version) => respond_with(self.version_json(subject, version)?),
            None => Err(self.no_match(subject, with_deleted)),
        }
    }

    pub(super) fn no_match(&self, subject: &str, with_deleted: bool) -> RegistryError {
        match self.state.has_subject(subject, with_deleted) {
            true => RegistryError::new(40403, "Schema not found"),
            false => RegistryError::no_subject(subject),
        }
    }

    pub(super) fn text_only(&self, subject: &str, version: &Version) -> Handled {
        let entry = self.state.entry_of(subject, version);
        Ok(Outcome {
            body: self.text(subject::context_of(subject), entry)?,
            ..Outcome::default()
        })
    }

    pub(super) fn subject_prefix(&self, default: &str) -> String {
        match (self.params.text("subjectPrefix"), &self.context) {
            (Some(prefix), _) if prefix.starts_with(subject::ANY_CONTEXT) => prefix.to_owned(),
            (None, None) => default.to_owned(),
            (prefix, _) => self.qualified(prefix.unwrap_or_default()),
        }
    }

    fn find_version(
        &self,
        subject: &str,
        version: &str,
        with_deleted: bool,
    ) -> Result<(String, &Version), RegistryError> {
        self.require(Operation::Describe, subject)?;
        let number = version_number(version)?;
        let found = self.namesakes(subject).into_iter().find_map(|subject| {
            let version = match number {
                Some(number) => self.state.version(&subject, number),
                None => self.state.latest(&subject),
            };
            Some((
                subject,
                version.filter(|it| with_deleted || !it.is_deleted)?,
            ))
        });
        found.ok_or_else(|| match self.state.has_subject(subject, with_deleted) {
            true => RegistryError::no_version(number.unwrap_or(-1)),
            false => RegistryError::no_subject(subject),
        })
    }
}
