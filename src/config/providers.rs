//! Kafka's config providers (KIP-297, 421): a value such as `${file:/run/secrets.properties:key}` is read from elsewhere.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::ops::Range;
use std::path::Path;

use super::java_regex::JavaRegex;
use super::layers::Entries;
use super::value::Kind;
use super::{encoding, load, properties, table::Setting};

pub(super) const PROVIDERS: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

/// `${PROVIDER:KEY}` or `${PROVIDER:PATH:KEY}`.
struct Placeholder<'a> {
    span: Range<usize>,
    provider: &'a str,
    path: &'a str,
    key: &'a str,
}

fn placeholders(text: &str) -> impl Iterator<Item = Placeholder<'_>> {
    let mut position = 0;
    std::iter::from_fn(move || {
        loop {
            let start = position + text[position..].find("${")?;
            position = start + text[start..].find('}')? + 1;
            if let Some((provider, rest)) = text[start + 2..position - 1].split_once(':') {
                let (path, key) = rest.split_once(':').unwrap_or(("", rest));
                return Some(Placeholder {
                    span: start..position,
                    provider,
                    path,
                    key,
                });
            }
        }
    })
}

pub(super) fn has_placeholder(text: &str) -> bool {
    placeholders(text).next().is_some()
}

/// Whether taking a placeholder literally would make it a password or weaken a check.
pub(super) fn must_resolve(setting: &Setting) -> bool {
    setting.kind == Kind::Password
        || setting.name.starts_with("ssl.")
        || setting.name.starts_with("sasl.")
        || setting.name == "super.users"
}

/// Whether `key` configures one provider.
pub(super) fn is_parameter(key: &str) -> bool {
    key.starts_with("config.providers.")
        && [".class", ".param.allowed.paths", ".param.allowlist.pattern"]
            .iter()
            .any(|suffix| key.ends_with(suffix))
}

enum Provider {
    File { allowed: Option<String> },
    Directory { allowed: Option<String> },
    Variables { allowed: Option<Box<JavaRegex>> },
}

pub(super) struct Providers<'a> {
    by_name: BTreeMap<String, Provider>,
    environment: &'a [(OsString, OsString)],
}

impl<'a> Providers<'a> {
    /// The error completes a sentence about `config.providers`.
    pub fn new(
        names: &str,
        parameters: &Entries,
        environment: &'a [(OsString, OsString)],
    ) -> Result<Self, String> {
        let mut by_name = BTreeMap::new();
        for name in names.split(',').map(str::trim).filter(|it| !it.is_empty()) {
            let parameter = |suffix| parameters.get(&format!("{PROVIDERS}.{name}.{suffix}"));
            let allowed = parameter("param.allowed.paths").filter(|it| !it.is_empty());
            let allowed = allowed.cloned();
            let shown = name.escape_debug();
            let provider = match parameter("class").and_then(|it| it.strip_prefix(PACKAGE)) {
                Some("FileConfigProvider") => Provider::File { allowed },
                Some("DirectoryConfigProvider") => Provider::Directory { allowed },
                Some("EnvVarConfigProvider") => {
                    let pattern = parameter("param.allowlist.pattern");
                    let allowed = pattern.map(|it| JavaRegex::new(it).map(Box::new));
                    let allowed = allowed.transpose().map_err(|error| {
                        format!("names `{shown}`, whose allowlist.pattern {error}")
                    })?;
                    Provider::Variables { allowed }
                }
                _ => {
                    return Err(format!(
                        "names `{shown}`; set `{PROVIDERS}.{shown}.class` to FileConfigProvider, \
                         DirectoryConfigProvider or EnvVarConfigProvider of the package {}",
                        PACKAGE.trim_end_matches('.')
                    ));
                }
            };
            by_name.insert(name.to_owned(), provider);
        }
        Ok(Self {
            by_name,
            environment,
        })
    }

    /// The error completes a sentence about the setting. As in Kafka, a placeholder of an unknown provider is literal
    /// text, unless [`must_resolve`] is true for the setting.
    pub fn resolve(&self, setting: &Setting, text: &str) -> Result<String, String> {
        let (mut resolved, mut position) = (String::new(), 0);
        for placeholder in placeholders(text) {
            let Some(provider) = self.by_name.get(placeholder.provider) else {
                if must_resolve(setting) {
                    // The placeholder is not quoted, because it may be part of a literal password.
                    return Err(format!(
                        "has a placeholder ${{PROVIDER:...}} whose provider `{PROVIDERS}` does not name; add it there"
                    ));
                }
                continue;
            };
            let value = self.read(provider, &placeholder).map_err(|reason| {
                let shown = text[placeholder.span.clone()].escape_debug();
                format!("has the placeholder {shown}, which cannot be resolved: {reason}")
            })?;
            resolved += &text[position..placeholder.span.start];
            resolved += &value;
            position = placeholder.span.end;
        }
        resolved += &text[position..];
        Ok(resolved.trim_ascii().to_owned())
    }

    fn read(&self, provider: &Provider, placeholder: &Placeholder<'_>) -> Result<String, String> {
        let Placeholder { path, key, .. } = *placeholder;
        match provider {
            Provider::File { allowed } => {
                let text = read_allowed(Path::new(path), allowed.as_deref())?;
                let properties = properties::parse(&text)
                    .map_err(|line| format!("line {line} has a malformed \\uXXXX escape"))?;
                let found = properties.into_iter().rfind(|it| it.key == key);
                Ok(found.ok_or("the file has no such key")?.value)
            }
            Provider::Directory { .. } if key.contains('/') => {
                Err("the key must be the name of a file in the directory".to_owned())
            }
            Provider::Directory { allowed } => {
                read_allowed(&Path::new(path).join(key), allowed.as_deref())
            }
            Provider::Variables { allowed } => {
                if allowed
                    .as_ref()
                    .is_some_and(|it| it.matches(key) != Ok(true))
                {
                    return Err("the provider's allowlist.pattern excludes it".to_owned());
                }
                let found = self.environment.iter().find(|(name, _)| name == key);
                let (_, value) = found.ok_or("the variable is not set")?;
                Ok(value.to_str().ok_or("it is not UTF-8")?.to_owned())
            }
        }
    }
}

fn read_allowed(path: &Path, allowed: Option<&str>) -> Result<String, String> {
    let real = path.canonicalize().map_err(|error| error.to_string())?;
    let contains = |it: &str| {
        let directory = Path::new(it.trim()).canonicalize();
        directory.is_ok_and(|it| real.starts_with(it))
    };
    if allowed.is_some_and(|list| !list.split(',').any(contains)) {
        return Err("it is outside the provider's allowed.paths".to_owned());
    }
    read_text(&real)
}

pub(super) fn read_text(path: &Path) -> Result<String, String> {
    let bytes = load::read_bytes(path).map_err(|error| error.to_string())?;
    let decoded = encoding::decode(&bytes).map_err(|it| format!("the file {it}"))?;
    Ok(decoded.text)
}
