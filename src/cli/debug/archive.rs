//! The parts of a bundle, its index, and the file. Every byte passes through the [`Redactor`] here.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;

use super::redaction::Redactor;
use ringmain_base::units::show_bytes;
use ringmain_command::Failure;
use ringmain_io::device::within;

/// Longer parts are truncated.
const PART_BYTES_MAX: usize = 16 << 20;
/// The disk of a data directory may hang.
const DISK_WAIT_MAX: Duration = Duration::from_secs(1);

const NOTICE: &str = "The archive has no records, and secrets are removed. It does have the names of topics, groups, users \
                      and hosts, clients' addresses and principals, and file paths. Look through it before you share it.";

pub struct Part {
    pub path: String,
    /// The content, or the reason why it is missing.
    pub(crate) content: Result<Content, String>,
    /// Describes what was omitted during collection.
    pub cut: Option<String>,
}

pub enum Content {
    Json(Value),
    Text(String),
    /// Text that may quote the local node's configuration.
    Messages(String),
}

impl Part {
    pub fn new(path: impl Into<String>, content: Result<Content, String>) -> Self {
        Self {
            path: path.into(),
            content,
            cut: None,
        }
    }
}

/// `index.json`
#[derive(Serialize)]
pub struct Index {
    /// The version of the command.
    version: &'static str,
    created: String,
    pub notice: &'static str,
    pub parts: Vec<Entry>,
    pub missing: Vec<Missing>,
}

#[derive(Serialize)]
pub struct Entry {
    pub path: String,
    bytes: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cut: Option<String>,
}

#[derive(Serialize)]
pub struct Missing {
    pub path: String,
    pub reason: String,
}

/// Returns the index and a `.tar.gz` that unpacks into `folder`.
pub(crate) fn pack(
    folder: &str,
    now: Timestamp,
    parts: Vec<Part>,
    redactor: &Redactor,
) -> Result<(Index, Vec<u8>), Failure> {
    let mut index = Index {
        version: crate::version(),
        created: format!("{now:.0}"),
        notice: NOTICE,
        parts: Vec::new(),
        missing: Vec::new(),
    };
    let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    let mut append = |path: &str, text: &str| {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(now.as_second().try_into().unwrap_or(0));
        tar.append_data(&mut header, format!("{folder}/{path}"), text.as_bytes())
            .map_err(Failure::run)
    };
    for Part { path, content, cut } in parts {
        let mut text = match content {
            Ok(Content::Json(value)) => format!("{:#}\n", redactor.json(value)),
            Ok(Content::Text(text)) => redactor.text(&text),
            Ok(Content::Messages(text)) => redactor.messages(&text),
            Err(reason) => {
                let reason = redactor.text(&reason);
                index.missing.push(Missing { path, reason });
                continue;
            }
        };
        // Truncate after redaction, which would not recognize half a secret.
        let cut = shorten(&mut text, PART_BYTES_MAX).or(cut);
        append(&path, &text)?;
        let bytes = text.len();
        index.parts.push(Entry { path, bytes, cut });
    }
    let listing = serde_json::to_string_pretty(&index).map_err(Failure::run)?;
    append("index.json", &(listing + "\n"))?;
    let bytes = tar.into_inner().and_then(GzEncoder::finish);
    Ok((index, bytes.map_err(Failure::run)?))
}

/// Truncates at a line boundary, and returns a description of what was cut.
fn shorten(text: &mut String, bytes_max: usize) -> Option<String> {
    let bytes = text.len();
    if bytes <= bytes_max {
        return None;
    }
    let kept = &text[..text.floor_char_boundary(bytes_max)];
    text.truncate(kept.rfind('\n').map_or(kept.len(), |it| it + 1));
    Some(format!(
        "only the first {} of {}",
        show_bytes(text.len() as u64),
        show_bytes(bytes as u64)
    ))
}

pub struct Destination<'a> {
    path: &'a Path,
    directory: PathBuf,
}

impl<'a> Destination<'a> {
    /// Rejects an unusable destination before anything is collected.
    pub fn check(path: &'a Path, data_dirs: &[PathBuf]) -> Result<Self, Failure> {
        if path.symlink_metadata().is_ok() {
            return Err(Failure::usage(format!(
                "{} exists; remove it, or give another file as --output",
                path.display()
            )));
        }
        let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
        let directory = parent.unwrap_or(Path::new(".")).canonicalize();
        let directory = directory.map_err(|error| cannot_write(path, &error))?;
        let contains = |dir: &PathBuf| {
            let dir = dir.clone();
            let real = within(DISK_WAIT_MAX, move || dir.canonicalize()).flatten();
            real.is_ok_and(|it| directory.starts_with(it))
        };
        if data_dirs.iter().any(contains) {
            return Err(Failure::usage(format!(
                "{} is in the data directory; give a file elsewhere as --output",
                path.display()
            )));
        }
        Ok(Self { path, directory })
    }

    /// Creates the file atomically, with mode 0600.
    pub fn write(&self, bytes: &[u8]) -> Result<(), Failure> {
        let write = || {
            let mut file = tempfile::Builder::new()
                .prefix(".ringmain-bundle-")
                .tempfile_in(&self.directory)?;
            file.as_file_mut().write_all(bytes)?;
            file.as_file().sync_all()?;
            file.persist_noclobber(self.path).map_err(|it| it.error)
        };
        write()
            .map(drop)
            .map_err(|error| cannot_write(self.path, &error))
    }
}

fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    Failure::run(format!(
        "cannot write {}: {error}; give another file as --output",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_part_is_cut_after_a_line_or_a_character() {
        for (text, kept, is_cut) in [
            ("ab\ncd", "ab\ncd", false),
            ("ab\ncde\n", "ab\n", true),
            ("äöü", "äö", true),
        ] {
            let mut text = text.to_owned();
            assert_eq!(shorten(&mut text, 5).is_some(), is_cut, "{kept}");
            assert_eq!(text, kept);
        }
    }
}
