//! What commands print: tables for people, JSON for programs, and what happens when nobody reads.
//!
//! Ids, names and messages come from other clients and from brokers, so every function here that takes
//! text escapes its control characters. Only [`Output`], which carries record data, does not.

use std::io::{self, IsTerminal, Stdout, Write};

use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::Serialize;

use super::Failure;
use crate::base::text::needs_escape;
pub(super) use crate::base::text::printable;

/// Prints one line. Control characters in it are escaped, line breaks too.
pub fn print_line(text: &str) -> Result<(), Failure> {
    write_line(&printable(text))
}

/// Prints several lines. Only their line breaks are not escaped, so a value that could contain one
/// must come from a [`Listing`] or pass through [`printable`].
pub fn print_lines(text: &str) -> Result<(), Failure> {
    let lines: Vec<String> = text.split('\n').map(printable).collect();
    write_line(&lines.join("\n"))
}

/// Prints one JSON value on a line of its own.
pub fn print_json(value: &impl Serialize) -> Result<(), Failure> {
    let mut output = Output::new();
    append_json(output.buffer(), value).map_err(Failure::run)?;
    output.buffer().push(b'\n');
    output.flush()
}

/// Appends JSON without raw control characters.
pub(super) fn append_json(out: &mut Vec<u8>, value: &impl Serialize) -> serde_json::Result<()> {
    let start = out.len();
    serde_json::to_writer(&mut *out, value)?;
    if out[start..].iter().all(|byte| *byte < 0x7f) {
        return Ok(());
    }
    // serde_json escapes only C0. The others can occur only in strings, where `\uXXXX` is equivalent.
    for character in String::from_utf8_lossy(&out.split_off(start)).chars() {
        match needs_escape(character) {
            true => out.extend(format!("\\u{:04x}", u32::from(character)).bytes()),
            false => out.extend(character.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    Ok(())
}

fn write_line(text: &str) -> Result<(), Failure> {
    let mut output = Output::new();
    output.buffer().extend_from_slice(text.as_bytes());
    output.buffer().push(b'\n');
    output.flush()
}

/// Standard output, written when enough is there. What is written ends where a record does.
#[derive(Debug)]
pub struct Output {
    stdout: Stdout,
    buffer: Vec<u8>,
}

impl Output {
    const WRITE_BYTES_MIN: usize = 64 << 10;

    pub fn new() -> Self {
        Self {
            stdout: io::stdout(),
            buffer: Vec::new(),
        }
    }

    /// Where the next record goes.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// To be called between records.
    pub fn write_if_full(&mut self) -> Result<(), Failure> {
        if self.buffer.len() >= Self::WRITE_BYTES_MIN {
            self.flush()?;
        }
        Ok(())
    }

    pub fn flush(&mut self) -> Result<(), Failure> {
        let mut stdout = self.stdout.lock();
        let written = stdout.write_all(&self.buffer).and_then(|()| stdout.flush());
        self.buffer.clear();
        written.map_err(|error| match error.kind() {
            io::ErrorKind::BrokenPipe => Failure::NoReader,
            _ => Failure::run(format!("cannot write to standard output: {error}")),
        })
    }

    /// Whether the other end of a pipe was closed, which a write would only tell when there is
    /// something to write.
    pub fn has_reader(&self) -> bool {
        let mut stdout = [PollFd::new(&self.stdout, PollFlags::empty())];
        let at_once = Timespec {
            tv_sec: 0,
            tv_nsec: 0,
        };
        match poll(&mut stdout, Some(&at_once)) {
            Ok(_) => !stdout[0].revents().contains(PollFlags::ERR),
            Err(_) => true,
        }
    }
}

/// Whether a person is looking at standard error: only then progress and hints are shown.
pub fn is_watched() -> bool {
    io::stderr().is_terminal()
}

/// A word to the person that is neither a result nor a failure.
pub fn tell(text: &str) {
    let _ = writeln!(io::stderr(), "ringmain: {}", printable(text));
}

/// Whether [`confirm`] asks, and what it does without a terminal.
#[derive(Debug, Clone, Copy)]
pub enum Consent {
    /// By `--yes`.
    Given,
    /// Without a terminal, what was asked for is meant.
    Implied,
    /// Without a terminal, it takes `--yes`.
    Required,
}

impl Consent {
    pub fn required_unless(yes: bool) -> Self {
        if yes { Self::Given } else { Self::Required }
    }
}

/// From `--yes`.
impl From<bool> for Consent {
    fn from(yes: bool) -> Self {
        if yes { Self::Given } else { Self::Implied }
    }
}

/// Asks a person at a terminal, and takes only a clear yes. Any other answer fails with the message `declined`.
pub fn confirm(
    consent: impl Into<Consent>,
    question: impl FnOnce() -> String,
    declined: &str,
) -> Result<(), Failure> {
    match (consent.into(), io::stdin().is_terminal()) {
        (Consent::Given, _) | (Consent::Implied, false) => return Ok(()),
        (Consent::Required, false) => {
            let message =
                format!("{declined}: it asks first, and there is no terminal; give --yes");
            return Err(Failure::usage(message));
        }
        (Consent::Implied | Consent::Required, true) => {}
    }
    if !is_watched() {
        let message = "it asks first, and standard error goes elsewhere; give --yes";
        return Err(Failure::usage(message));
    }
    let mut stderr = io::stderr();
    let asked = write!(stderr, "{} [y/N] ", printable(&question()));
    asked.and_then(|()| stderr.flush()).map_err(Failure::run)?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(Failure::run)?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::run(declined)),
    }
}

/// An aligned table without lines: easy to read, and to cut with awk.
#[derive(Debug)]
pub struct Listing(Table);

/// How a column stands under its title.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Column {
    Text(&'static str),
    Number(&'static str),
}

impl Listing {
    pub fn new(columns: &[Column]) -> Self {
        let mut table = Table::new();
        table
            .load_style(presets::NOTHING)
            .set_content_arrangement(ContentArrangement::Disabled)
            .set_header(columns.iter().map(|column| match column {
                Column::Text(title) | Column::Number(title) => *title,
            }));
        for (column, kind) in table.column_iter_mut().zip(columns) {
            column.set_padding((0, 2));
            if matches!(kind, Column::Number(_)) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        Self(table)
    }

    /// Adds a row. Characters that could move the cursor are shown as escapes.
    pub fn row<T: AsRef<str>>(&mut self, cells: impl IntoIterator<Item = T>) {
        let cells = cells.into_iter().map(|cell| printable(cell.as_ref()));
        self.0.add_row(cells);
    }

    pub fn text(&self) -> String {
        self.0.trim_fmt()
    }
}

/// A number with its thousands apart, `12,345`.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut shown = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            shown.push(',');
        }
        shown.push(digit);
    }
    shown
}

/// `1 record`, `2 records`.
pub fn counted(number: u64, what: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{} {what}{plural}", grouped(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_aligned_and_has_no_blanks_at_the_end() {
        let mut listing = Listing::new(&[Column::Text("TOPIC"), Column::Number("SIZE")]);
        listing.row(["orders", "7"]);
        listing.row(["a\u{1b}b", "1200"]);
        let wanted = "TOPIC     SIZE\norders       7\na\\u{1b}b  1200";
        assert_eq!(listing.text(), wanted);
    }

    #[test]
    fn numbers_are_written_for_people() {
        assert_eq!(grouped(0), "0");
        assert_eq!(grouped(999), "999");
        assert_eq!(grouped(1_234_567), "1,234,567");
        assert_eq!(counted(1, "record"), "1 record");
        assert_eq!(counted(2_000, "record"), "2,000 records");
    }
}
