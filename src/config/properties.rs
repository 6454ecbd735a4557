//! Java properties, the format of Kafka's `server.properties`, and how to tell it from TOML.

use std::path::Path;

use java_properties::{LineContent, PropertiesIter};

use super::{families, file};

pub(super) struct Property {
    pub key: String,
    /// Without surrounding blanks, which Kafka ignores too.
    pub value: String,
    /// Where the key is, counted from 1.
    pub line: usize,
    /// The keys of continuation lines that look like settings of their own.
    pub joined_keys: Vec<String>,
}

/// The properties in the order of the file, or the line of a malformed `\u` escape.
pub(super) fn parse(text: &str) -> Result<Vec<Property>, usize> {
    // The library drops the last property if the file ends in a backslash.
    let text = format!("{text}\n");
    let lines: Vec<&str> = text.lines().collect();
    let mut properties = Vec::new();
    for parsed in PropertiesIter::new_with_encoding(text.as_bytes(), encoding_rs::UTF_8) {
        match parsed {
            Ok(parsed) => {
                let line = parsed.line_number();
                if let LineContent::KVPair(key, value) = parsed.consume_content() {
                    let value = value.trim_ascii().to_owned();
                    let joined_keys =
                        joined_keys(lines.get(line.saturating_sub(1)..).unwrap_or_default());
                    properties.push(Property {
                        key,
                        value,
                        line,
                        joined_keys,
                    });
                }
            }
            Err(error) => {
                let line = error.line_number().unwrap_or(1);
                // Unlike Java, the library also reads escapes in comments, such as `# C:\users`.
                let source = lines.get(line.saturating_sub(1));
                if !source.is_some_and(|it| is_comment(it)) {
                    return Err(line);
                }
            }
        }
    }
    Ok(properties)
}

/// Whether the line ends in a backslash that joins it with the next.
pub(super) fn is_continued(line: &str) -> bool {
    (line.len() - line.trim_end_matches('\\').len()) % 2 == 1
}

/// `lines` must begin with a property's first line.
fn joined_keys(lines: &[&str]) -> Vec<String> {
    let is_in_key = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let is_key = |it: &&str| {
        it.starts_with(|c: char| c.is_ascii_lowercase())
            && it.contains('.')
            && it.chars().all(is_in_key)
    };
    let pairs = lines.windows(2).take_while(|pair| is_continued(pair[0]));
    pairs
        .filter_map(|pair| Some(pair[1].split_once('=')?.0.trim_matches([' ', '\t', '#'])))
        .filter(is_key)
        .map(str::to_owned)
        .collect()
}

impl Property {
    /// Explains syntax of other formats that becomes part of the value here.
    pub fn literal_syntax(&self) -> Option<&'static str> {
        let is_quoted = |quote| self.value.starts_with(quote) && self.value.ends_with(quote);
        if is_quoted('"') || is_quoted('\'') {
            Some("is in quotes, which are part of the value in a properties file")
        } else if self.value.contains(" #") || self.value.contains("\t#") {
            Some("is followed by a comment, which is part of the value in a properties file")
        } else {
            None
        }
    }
}

/// A file that is valid TOML is TOML, whatever its name. Otherwise the extension decides, and failing that the syntax.
pub(super) fn is_properties(path: &Path, text: &str) -> bool {
    let has_extension = |name| {
        path.extension()
            .is_some_and(|it| it.eq_ignore_ascii_case(name))
    };
    if has_extension("toml") {
        return false;
    }
    let has_its_type = |entry: &file::FileEntry<'_>| {
        families::setting_of(&entry.key).is_none_or(|it| file::text_of(it, &entry.value).is_ok())
    };
    match file::parse(text) {
        Ok(entries) => !has_toml_syntax(text) && !entries.iter().all(has_its_type),
        Err(_) => has_extension("properties") || !has_toml_syntax(text),
    }
}

/// Whether a line has a table header, a quoted key, or a value in quotes or brackets.
pub(super) fn has_toml_syntax(text: &str) -> bool {
    let is_enclosed = |part: &str| part.trim_start().starts_with(['"', '\'', '[', '{']);
    text.lines()
        .filter(|line| !is_comment(line))
        .any(|line| line.splitn(2, '=').any(is_enclosed))
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with(['#', '!'])
}
