//! `/config` and `/mode`. A scope is a subject or a context.

use serde_json::{Map, Value, json};

use super::{Api, Handled, Outcome, respond_with};
use crate::record::{Key, Record};
use crate::settings::{Config, Mode};
use crate::{RegistryError, subject};
use ringmain_security::acl::Operation;

/// Every registration reads the configs of its scopes.
const CONFIG_BYTES_MAX: usize = 64 << 10;

impl Api<'_> {
    pub(super) fn config(&self, scope: &str) -> Handled {
        self.require_describing(scope)?;
        if self.params.flag("defaultToGlobal") {
            let config = self.state.config(scope);
            return respond_with(config.to_json(config.level()));
        }
        let words = "does not have subject-level compatibility configured";
        respond_with(
            self.own_config_json(scope)
                .ok_or_else(|| RegistryError::about(40408, scope, words))?,
        )
    }

    pub(super) fn set_config(&self, scope: &str) -> Handled {
        self.require_altering(scope)?;
        subject::check_scope(scope)?;
        let former = self.state.own_config(scope);
        let config = former
            .cloned()
            .unwrap_or_default()
            .updated(&self.request.json()?)?;
        self.check_writable(scope)?;
        if let Some(alias) = config.alias() {
            self.require(Operation::Describe, alias)?;
        }
        let record = Record::config(scope, &config);
        if record.size_bytes() > CONFIG_BYTES_MAX {
            let message = format!(
                "A config may have {CONFIG_BYTES_MAX} bytes; put large rules in the schemas' requests"
            );
            return Err(RegistryError::bad_request(message));
        }
        let names: Vec<&str> = config.members().keys().map(String::as_str).collect();
        let change = format!(
            "set config of {} ({}; level {})",
            described(scope),
            names.join(", "),
            config.level().0
        );
        let records = Vec::from_iter((former != Some(&config)).then_some(record));
        Ok(Outcome::changing(&config.to_update_json(), records, change))
    }

    pub(super) fn delete_config(&self, scope: &str) -> Handled {
        self.require_altering(scope)?;
        let former = self
            .own_config_json(scope)
            .ok_or_else(|| RegistryError::no_subject(scope))?;
        self.check_writable(scope)?;
        let records = self.state.tombstones(&Key::Config(scope.to_owned()));
        Ok(Outcome::changing(
            &former,
            records,
            format!("delete config of {}", described(scope)),
        ))
    }

    pub(super) fn mode(&self, scope: &str) -> Handled {
        self.require_describing(scope)?;
        let mode = match self.params.flag("defaultToGlobal") {
            true => Some(self.state.mode(scope)),
            false => self.own_mode(scope),
        };
        let words = "does not have subject-level mode configured";
        let mode = mode.ok_or_else(|| RegistryError::about(40409, scope, words))?;
        respond_with(json!({"mode": mode.name()}))
    }

    pub(super) fn set_mode(&self, scope: &str) -> Handled {
        self.require_altering(scope)?;
        subject::check_scope(scope)?;
        let body: Map<String, Value> = self.request.json()?;
        if body.get("mode") == Some(&Value::Null) {
            let records = self.state.tombstones(&Key::Mode(scope.to_owned()));
            return Ok(Outcome::changing(
                &json!({}),
                records,
                format!("delete mode of {}", described(scope)),
            ));
        }
        let mode = Mode::of_name(body.get("mode").and_then(Value::as_str).unwrap_or_default())?;
        let mut records = Vec::new();
        if mode == Mode::Import {
            self.require_cluster()?;
            if self.state.mode(scope) != Mode::Import && !self.params.flag("force") {
                records = self.clear_for_import(scope)?;
            }
        }
        if self.state.own_mode(scope) != Some(mode) {
            records.push(Record::mode(scope, mode));
        }
        let change = format!("set mode of {} to {}", described(scope), mode.name());
        Ok(Outcome::changing(
            &json!({"mode": mode.name()}),
            records,
            change,
        ))
    }

    pub(super) fn delete_mode(&self, scope: &str) -> Handled {
        self.require_altering(scope)?;
        let (former, is_recursive) = (self.own_mode(scope), self.params.flag("recursive"));
        if former.is_none() && !is_recursive {
            return Err(RegistryError::no_subject(scope));
        }
        let scopes = self.state.scopes_with_modes();
        let mut scopes: Vec<_> = scopes
            .filter(|it| *it == scope || is_recursive && subject::is_in_scope(it, scope))
            .collect();
        scopes.sort_unstable();
        let records = scopes
            .into_iter()
            .flat_map(|it| self.state.tombstones(&Key::Mode(it.to_owned())));
        let body = former.map_or_else(|| json!({}), |it| json!({"mode": it.name()}));
        Ok(Outcome::changing(
            &body,
            records.collect(),
            format!("delete mode of {}", described(scope)),
        ))
    }

    /// An import starts from an empty scope, so its soft-deleted versions are deleted permanently.
    fn clear_for_import(&self, scope: &str) -> Result<Vec<Record>, RegistryError> {
        let mut versions = Vec::new();
        for subject in self.state.subjects(&|it| subject::is_in_scope(it, scope)) {
            if self.state.has_subject(subject, false) {
                let message = "Cannot import since found existing subjects; add force=true to import beside them";
                return Err(RegistryError::not_permitted(message));
            }
            self.require(Operation::Delete, subject)?;
            versions.extend(self.state.versions(subject).iter().map(|it| (subject, it)));
        }
        self.check_unreferenced(&versions, true)?;
        Ok(self.removal(&versions, false))
    }

    fn own_config_json(&self, scope: &str) -> Option<Value> {
        let default = has_defaults(scope).then(Config::default);
        let own = self.state.own_config(scope).or(default.as_ref())?;
        Some(own.to_json(self.state.config(scope).level()))
    }

    fn own_mode(&self, scope: &str) -> Option<Mode> {
        let default = || has_defaults(scope).then(|| self.state.mode(scope));
        self.state.own_mode(scope).or_else(default)
    }
}

fn has_defaults(scope: &str) -> bool {
    scope.is_empty() || scope == subject::GLOBAL_SCOPE
}

fn described(scope: &str) -> String {
    match subject::is_context(scope) {
        true => format!("context {}", subject::context_of(scope)),
        false => format!("subject {scope}"),
    }
}
