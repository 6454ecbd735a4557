//! The settings as they are written, whether or not they load. The values include secrets.

use std::path::Path;

use toml::de::DeValue;

use super::unknown::{cannot_be_secret, is_setting};
use super::{ExtraSources, Location, Overrides, read_bytes};
use crate::error::Located;
use crate::{encoding, environment, families, file, properties, secrets};

/// Not `Debug`, since any part may be a secret.
pub struct Written {
    pub key: String,
    pub value: String,
    /// The syntax is wrong, or the value may have swallowed a comment or another line.
    pub is_malformed: bool,
}

impl Written {
    /// The key as messages quote it.
    pub fn quoted_key(&self) -> String {
        match is_setting(&self.key) {
            true => self.key.clone(),
            false => secrets::shown_key(&self.key),
        }
    }

    /// False if the apparent key may be a secret, or end in one.
    pub fn has_public_key(&self) -> bool {
        is_setting(&self.key)
            || (!self.value.is_empty()
                && !self.key.contains(|c: char| c.is_ascii_uppercase())
                && secrets::shown_key(&self.key) == self.key
                && cannot_be_secret(&self.key, &self.value))
    }
}

/// Returns the settings of the files, the variables and `--override`, in the order in which they apply. Omits comments
/// and unreadable files.
pub fn settings(overrides: &Overrides, extra: &ExtraSources) -> Vec<Located<Written>> {
    let mut all = Vec::new();
    for path in [&overrides.profile, &overrides.config]
        .into_iter()
        .flatten()
    {
        let bytes = read_bytes(path).unwrap_or_default();
        let text = encoding::decode(&bytes).map(|it| it.text);
        for (line, written) in of_file(path, &text.unwrap_or_default()) {
            all.push(Location::line(path, line).locate(written));
        }
    }
    if extra.reads_environment {
        for variable in environment::variables(&extra.environment) {
            all.push(Location::named(variable.name).locate(Written {
                key: variable.key,
                is_malformed: variable.value.is_none(),
                value: variable.value.unwrap_or_default(),
            }));
        }
    }
    for assignment in &extra.assignments {
        let pair = assignment.split_once('=');
        let (key, value) = pair.unwrap_or((assignment, ""));
        all.push(Location::named("--override").locate(Written {
            key: key.trim_ascii().to_owned(),
            value: value.trim_ascii().to_owned(),
            is_malformed: pair.is_none(),
        }));
    }
    all
}

/// Returns a file's settings with their line numbers. A file that does not parse is read line by line.
fn of_file(path: &Path, text: &str) -> Vec<(usize, Written)> {
    let is_properties = properties::is_properties(path, text);
    let parse = |text: &str| match is_properties {
        true => of_properties(text),
        false => of_toml(text),
    };
    if let Some(whole) = parse(text) {
        return whole;
    }
    let (mut all, mut header) = (Vec::new(), "");
    for (number, line) in (1..).zip(text.lines()) {
        if !is_properties && line.trim_start().starts_with('[') && file::parse(line).is_ok() {
            header = line;
            continue;
        }
        match parse(&format!("{header}\n{line}")) {
            Some(entries) => all.extend(entries.into_iter().map(|(_, it)| (number, it))),
            None => {
                let (key, value) = line.split_once('=').unwrap_or((line, ""));
                let written = Written {
                    key: key.trim_matches([' ', '\t', '"']).to_owned(),
                    value: value.trim().to_owned(),
                    is_malformed: true,
                };
                all.push((number, written));
            }
        }
    }
    all
}

fn of_properties(text: &str) -> Option<Vec<(usize, Written)>> {
    let entries = properties::parse(text).ok()?.into_iter().map(|it| {
        let written = Written {
            is_malformed: !it.joined_keys.is_empty() || it.literal_syntax().is_some(),
            key: it.key,
            value: it.value,
        };
        (it.line, written)
    });
    Some(entries.collect())
}

fn of_toml(text: &str) -> Option<Vec<(usize, Written)>> {
    let entries = file::parse(text).ok()?.into_iter().map(|it| {
        let setting = families::setting_of(&it.key);
        let typed = setting.and_then(|setting| file::text_of(setting, &it.value).ok());
        let written = Written {
            value: typed.unwrap_or_else(|| untyped(&it.value)),
            key: it.key,
            is_malformed: false,
        };
        (it.line, written)
    });
    Some(entries.collect())
}

fn untyped(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(number) => number.to_string(),
        DeValue::Float(number) => number.to_string(),
        DeValue::Boolean(flag) => flag.to_string(),
        DeValue::Datetime(datetime) => datetime.to_string(),
        DeValue::Array(items) => {
            let items: Vec<String> = items.iter().map(|it| untyped(it.get_ref())).collect();
            items.join(",")
        }
        DeValue::Table(_) => "a table".to_owned(),
    }
}
