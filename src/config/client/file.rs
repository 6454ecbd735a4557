//! The text of a file of client properties. A change keeps the other lines, so comments and order stay.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use super::{ClientProperties, librdkafka};
use crate::encoding;
use crate::layers::Entries;
use crate::properties::{self, Property};

/// Keeps a wrong path, such as a device, from filling the memory.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Holds secrets, so it has no `Debug`.
#[derive(Clone, Default)]
pub struct ClientFile {
    text: String,
}

impl ClientFile {
    pub fn read(path: &Path) -> Result<Self, String> {
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|error| format!("cannot read the file: {error}"))?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(format!(
                "the file is larger than {} MiB",
                FILE_BYTES_MAX >> 20
            ));
        }
        let decoded = encoding::decode(&bytes).map_err(|it| format!("the file {it}"))?;
        Ok(Self { text: decoded.text })
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn properties(&self) -> Result<ClientProperties, String> {
        ClientProperties::parse(&self.text)
    }

    /// The entries as written: unvalidated, and with librdkafka's names untranslated.
    pub fn entries(&self) -> Result<Entries, String> {
        let properties = parse(&self.text)?.into_iter();
        Ok(properties.map(|it| (it.key, it.value)).collect())
    }

    /// Fails if the value would not be read back unchanged.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let written = match librdkafka::LITERALS.contains(&key) {
            true => value.to_owned(),
            false => (value.replace('\\', r"\\").replace('\n', r"\n")).replace('\r', r"\r"),
        };
        let changed = self.replaced(key, Some(format!("{key}={written}\n")))?;
        if changed.entries()?.get(key).map(String::as_str) != Some(value) {
            return Err(format!(
                "a properties file cannot hold this value of `{key}`; give it without line breaks and without blanks at its ends"
            ));
        }
        *self = changed;
        Ok(())
    }

    pub fn unset(&mut self, key: &str) -> Result<(), String> {
        *self = self.replaced(key, None)?;
        Ok(())
    }

    /// `new_line` replaces the key's first line, or is appended if the key is absent.
    fn replaced(&self, key: &str, mut new_line: Option<String>) -> Result<Self, String> {
        let properties = parse(&self.text)?;
        let escaped = librdkafka::escape_literals(&self.text);
        let (mut text, mut is_in_value, mut is_dropped) = (String::new(), false, false);
        let mut properties = properties.iter().peekable();
        for (index, (line, escaped)) in self.text.lines().zip(escaped.lines()).enumerate() {
            let property = properties.next_if(|it| it.line <= index + 1);
            if !is_in_value {
                is_dropped = property.is_some_and(|it| it.key == key);
            }
            is_in_value = (is_in_value || property.is_some()) && properties::is_continued(escaped);
            match is_dropped {
                true => text.extend(new_line.take()),
                false => text.extend([line, "\n"]),
            }
        }
        if is_in_value && !is_dropped {
            text.push('\n');
        }
        text.extend(new_line);
        Ok(Self { text })
    }
}

pub(super) fn parse(text: &str) -> Result<Vec<Property>, String> {
    properties::parse(&librdkafka::escape_literals(text)).map_err(|line| {
        format!("line {line} has a malformed \\uXXXX escape; write \\\\ for a backslash")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> ClientFile {
        ClientFile {
            text: text.to_owned(),
        }
    }

    #[test]
    fn a_change_keeps_the_other_lines() {
        for (before, after) in [
            ("", "a=new\n"),
            ("# note\na = 1\nb=2", "# note\na=new\nb=2\n"),
            ("a=1,\\\n  2\nb=3\na=4\n", "a=new\nb=3\n"),
            ("b=1,\\\n  a=2\n", "b=1,\\\n  a=2\na=new\n"),
            ("b=1\\", "b=1\\\n\na=new\n"),
            ("sasl.password=x\\\na=1\n", "sasl.password=x\\\na=new\n"),
        ] {
            let mut file = file(before);
            file.set("a", "new").unwrap();
            assert_eq!(file.text(), after, "{before:?}");
        }
    }

    #[test]
    fn a_value_is_read_back_as_it_was_set_or_is_refused() {
        let mut file = ClientFile::default();
        for (key, value) in [("a", "C:\\users\nü"), ("sasl.password", "a\\u\"b\\")] {
            file.set(key, value).unwrap();
            assert_eq!(file.entries().unwrap()[key], value);
        }
        for value in [" a", "a\nb=c"] {
            assert!(file.set("sasl.password", value).is_err(), "{value:?}");
        }
        file.unset("a").unwrap();
        assert_eq!(file.text(), "sasl.password=a\\u\"b\\\n");
    }
}
