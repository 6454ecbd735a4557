//! Settings from `--profile` and `--config`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::unknown::{Origin, cannot_be_secret, is_setting};
use super::{Loading, Location, swallowed_line};
use crate::error::Problem;
use crate::families::{identity, setting_of};
use crate::properties::{self, Property};
use crate::secrets::{is_secret, shown_key};
use crate::{encoding, file, providers};
use ringmain_base::compact::CollectCompact;

/// Far above any configuration or key store. It keeps a wrong path, such as a device or a segment, from filling the memory.
const FILE_BYTES_MAX: u64 = 16 << 20;

impl Loading {
    /// `option` is the command-line option that names the file.
    pub(super) fn read_file(&mut self, path: &Path, option: &'static str) {
        let decoded = read_bytes(path)
            .map_err(|error| Problem::Unreadable {
                option,
                reason: error.to_string(),
            })
            .and_then(|bytes| {
                encoding::decode(&bytes)
                    .map_err(|it| Problem::unusable(option, format!("names a file that {it}")))
            });
        let decoded = match decoded {
            Ok(decoded) => decoded,
            Err(problem) => return self.problem(Some(Location::named(path)), problem),
        };
        self.read_text(path, &decoded.text, option);
        self.warn_of_readable_secrets(path);
        if decoded.is_latin_1 {
            self.warn_of_latin_1(path);
        }
    }

    /// The file's settings override those read earlier.
    pub(super) fn read_text(&mut self, path: &Path, text: &str, option: &'static str) {
        if properties::is_properties(path, text) {
            self.read_properties(path, text, option);
        } else {
            self.read_toml(path, text);
        }
    }

    fn read_toml(&mut self, path: &Path, text: &str) {
        let entries = match file::parse(text) {
            Ok(entries) => entries,
            Err((line, mut problem)) => {
                let line = line.unwrap_or(1);
                if let Problem::Syntax(message) = &mut problem {
                    message.extend(syntax_hint(text, line));
                }
                return self.problem(Some(Location::line(path, line)), problem);
            }
        };
        let mut lines = BTreeMap::new();
        for entry in entries {
            let here = Location::line(path, entry.line);
            if let Some(first_line) = lines.insert(identity(&entry.key), entry.line) {
                let key = shown_key(&entry.key);
                self.problem(Some(here), Problem::GivenTwice { key, first_line });
                continue;
            }
            if !is_setting(&entry.key) {
                self.unknown_key(&entry.key, here, Origin::Toml);
                continue;
            }
            self.accept(&entry.key, here, |it| file::text_of(it, &entry.value));
        }
    }

    fn read_properties(&mut self, path: &Path, text: &str, option: &'static str) {
        let properties = match properties::parse(text) {
            Ok(properties) => properties,
            Err(line) => {
                let sentence = "has a malformed \\uXXXX escape; write the character itself, or \\\\ for a backslash";
                let problem = Problem::unusable(option, sentence);
                return self.problem(Some(Location::line(path, line)), problem);
            }
        };
        let last_lines: BTreeMap<&str, usize> = properties
            .iter()
            .map(|it| (&*it.key, it.line))
            .collect_compact();
        let mut follows_secret = false;
        for property in &properties {
            let Property {
                key,
                value,
                line,
                joined_keys,
            } = property;
            let here = Location::line(path, *line);
            let setting = setting_of(key);
            if follows_secret && !cannot_be_secret(key, value) {
                // The apparent key may be the second line of a private key or of a JAAS entry.
                let sentence = "has a line that is no setting; to continue a value, end the line before it with a backslash";
                self.problem(Some(here), Problem::unusable(option, sentence));
                continue;
            }
            follows_secret = is_secret(key);
            let last_line = last_lines[&**key];
            if last_line != *line {
                let warning = format!(
                    "`{}` is set again on line {last_line}, which overrides this",
                    shown_key(key)
                );
                self.warnings.push(here.locate(warning));
                continue;
            }
            if let Some(setting) = setting.filter(|_| !follows_secret) {
                if joined_keys
                    .iter()
                    .any(|it| setting_of(it).is_none_or(|_| is_secret(it)))
                {
                    self.problem(Some(here), swallowed_line(setting));
                    continue;
                }
                if let Some(joined) = joined_keys.first() {
                    let warning = format!(
                        "`{key}` ends in a backslash, so the line of `{joined}` is part of its value"
                    );
                    self.warnings.push(here.clone().locate(warning));
                }
            }
            let literal = property.literal_syntax().filter(|_| !follows_secret);
            match setting.zip(literal) {
                Some((setting, sentence)) if setting.parse(value).is_err() => {
                    let sentence = format!("{sentence}; write only the value");
                    self.problem(Some(here), Problem::unusable(setting.name, sentence));
                    continue;
                }
                Some((_, sentence)) => {
                    let warning = format!("`{key}` {sentence}");
                    self.warnings.push(here.clone().locate(warning));
                }
                None => {}
            }
            self.accept(key, here, |_| Ok(value.clone()));
        }
    }

    fn warn_of_readable_secrets(&mut self, path: &Path) {
        let holds_secret = |(key, location): (&String, &Location)| {
            let is_certificate =
                key.ends_with(".certificates") || key.ends_with(".certificate.chain");
            let is_literal = |it: &String| !it.is_empty() && !providers::has_placeholder(it);
            location.source == path
                && is_secret(key)
                && !is_certificate
                && self.entries.get(key).is_some_and(is_literal)
        };
        let is_public =
            |it: std::fs::Metadata| it.is_file() && it.permissions().mode() & 0o004 != 0;
        if self.locations.iter().any(holds_secret) && path.metadata().is_ok_and(is_public) {
            let warning =
                "the file holds a secret, and all users can read it; restrict it with `chmod o-r`";
            self.warnings
                .push(Location::named(path).locate(warning.to_owned()));
        }
    }

    /// The guess matters only for values outside ASCII.
    fn warn_of_latin_1(&mut self, path: &Path) {
        for (key, location) in &self.locations {
            if location.source == path && self.entries.get(key).is_some_and(|it| !it.is_ascii()) {
                let warning = format!(
                    "the file is not UTF-8, so `{key}` was read as Latin-1; if that is wrong, save the file as UTF-8"
                );
                self.warnings.push(location.clone().locate(warning));
            }
        }
    }
}

/// A likely cause of a TOML syntax error that the parser's message does not show.
fn syntax_hint(text: &str, line: usize) -> Option<String> {
    let is_lookalike =
        |c: &char| (c.is_whitespace() && !c.is_ascii()) || "\u{200b}\u{feff}‘’“”".contains(*c);
    let source = text.lines().nth(line - 1).unwrap_or_default();
    match source.chars().find(is_lookalike) {
        Some(c) => Some(format!(
            "; the line has U+{:04X}, where TOML needs a plain space or quote",
            u32::from(c)
        )),
        None => (!properties::has_toml_syntax(text))
            .then(|| "; if this is Java properties, name the file *.properties".to_owned()),
    }
}

pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let reason = format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20);
        return Err(io::Error::other(reason));
    }
    Ok(bytes)
}
