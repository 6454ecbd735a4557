//! What was found, for people and programs.

use std::path::PathBuf;

use serde::Serialize;

use super::Verification;
use crate::base::text::{counted, grouped};
use crate::base::units::show_bytes;
use crate::cli::Failure;
use crate::cli::output::{print_json, print_line};

/// All that was found.
#[derive(Debug, Default, Serialize)]
pub(super) struct Findings {
    /// The first of `dirs`.
    pub dir: PathBuf,
    pub dirs: Vec<PathBuf>,
    pub is_sound: bool,
    pub partitions: u64,
    pub segments: u64,
    pub records: u64,
    /// Those that only a commit log has: the next start moves them to their segments.
    pub records_in_commit_logs: u64,
    pub bytes: u64,
    /// The part of `bytes` that is in the backlog, and may be missing from the segments' files.
    pub bytes_in_backlog: u64,
    pub damages: Vec<PrintedFinding>,
    pub notes: Vec<PrintedFinding>,
}

#[derive(Debug, Serialize)]
pub(super) struct PrintedFinding {
    file: PathBuf,
    position: Option<u64>,
    what: String,
}

impl Verification {
    pub(super) fn report(mut self, json: bool) -> Result<(), Failure> {
        self.bar.finish_and_clear();
        for finding in self.findings {
            let printed = PrintedFinding {
                file: finding.file,
                position: finding.position,
                what: finding.what,
            };
            match finding.is_damage {
                true => self.found.damages.push(printed),
                false => self.found.notes.push(printed),
            }
        }
        let found = &mut self.found;
        found.is_sound = found.damages.is_empty();
        let printed = match json {
            true => print_json(found),
            false => found.print(),
        };
        if found.is_sound {
            return printed;
        }
        let dirs: Vec<_> = found.dirs.iter().map(|it| it.to_string_lossy()).collect();
        Err(Failure::run(format!(
            "{} in {}; do what each line says. Where records are lost, restore those partitions from a replica or a backup, or `ringmain log dump` what is left",
            counted(found.damages.len() as u64, "damage"),
            dirs.join(", ")
        )))
    }
}

impl Findings {
    fn print(&self) -> Result<(), Failure> {
        let damages = self.damages.iter().map(|it| ("damage", it));
        for (kind, finding) in damages.chain(self.notes.iter().map(|it| ("note", it))) {
            let place = finding
                .position
                .map_or(String::new(), |it| format!(" at byte {it}"));
            let file = finding.file.display();
            print_line(&format!("{kind}: {file}{place}: {}", finding.what))?;
        }
        print_line(&format!(
            "{}, {}, {}{}, {}{}: {}",
            counted(self.partitions, "partition"),
            counted(self.segments, "segment"),
            counted(self.records, "record"),
            match self.records_in_commit_logs {
                0 => String::new(),
                more => format!(" and {} in commit logs", grouped(more)),
            },
            show_bytes(self.bytes),
            match self.bytes_in_backlog {
                0 => String::new(),
                bytes => format!(" ({} in the backlog)", show_bytes(bytes)),
            },
            match self.is_sound {
                true => "all sound",
                false => "not sound",
            }
        ))
    }
}
