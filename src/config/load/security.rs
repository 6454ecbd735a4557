//! Placeholders of config providers, and warnings about security settings that do less than they seem to.

use std::ffi::OsString;

use super::{Loading, check};
use crate::error::Problem;
use crate::families::setting_of;
use crate::layers::BrokerSettings;
use crate::providers::{self, PROVIDERS, Providers};
use crate::secrets::HIDDEN;
use crate::{BrokerConfig, listeners, security_rules};

impl Loading {
    /// Replaces the placeholders, and checks the values that had any.
    pub(super) fn resolve_placeholders(&mut self, environment: &[(OsString, OsString)]) {
        let names = self.entries.get(PROVIDERS).map_or("", String::as_str);
        let providers = Providers::new(names, &self.provider_parameters, environment);
        if let Err(sentence) = &providers {
            let location = self.locations.get(PROVIDERS).cloned();
            self.problem(location, Problem::unusable(PROVIDERS, sentence));
        }
        let pending = self
            .entries
            .extract_if(.., |_, it| providers::has_placeholder(it));
        for (key, text) in pending.collect::<Vec<_>>() {
            let (Ok(providers), Some(setting)) = (&providers, setting_of(&key)) else {
                continue;
            };
            let outcome = providers
                .resolve(setting, &text)
                .map_err(|sentence| Problem::unusable(setting.name, sentence))
                .and_then(|resolved| match check(&key, setting, &resolved) {
                    Ok(plain) => Ok(plain),
                    Err(problem) if resolved == text => Err(problem),
                    Err(problem) => Err(without_value(problem)),
                });
            match outcome {
                Ok(resolved) => drop(self.entries.insert(key, resolved)),
                Err(problem) => self.problem(self.locations.get(&key).cloned(), problem),
            }
        }
    }

    pub(super) fn warn_of_security_settings(&mut self, config: &BrokerConfig) {
        let settings: &BrokerSettings = &config.settings;
        for key in settings.static_entries.keys() {
            self.warn_of(key, security_rules::warning(settings, key));
        }
        if config.cluster.is_clustered() {
            let warning = listeners::unmapped_controller_warning(settings);
            self.warn_of(listeners::PROTOCOL_MAP, warning);
        }
    }
}

/// What a provider returns may be a secret, whichever setting it is for.
fn without_value(mut problem: Problem) -> Problem {
    match &mut problem {
        Problem::InvalidValue(invalid) => HIDDEN.clone_into(&mut invalid.value),
        Problem::Refused { value, .. } => HIDDEN.clone_into(value),
        _ => {}
    }
    problem
}
