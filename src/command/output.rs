//! Command output: text lines, JSON, and the handling of a closed pipe.
//!
//! Ids, names and messages come from other clients and from brokers, so every function here that takes
//! text escapes its control characters. Only [`Output`], which carries record data, and a redirected [`print_document`] do not.

use std::io::{self, IsTerminal, Stdout, Write};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::Serialize;

use super::{Failure, Target, is_watched, print_notice};
use ringmain_base::text::{needs_escape, printable};
use ringmain_security::acl::lockout::Lockout;

/// Prints one line. Control characters in it are escaped, line breaks too.
pub fn print_line(text: &str) -> Result<(), Failure> {
    write_line(&printable(text))
}

/// Prints several lines. Only their line breaks are not escaped, so a value that could contain one
/// must come from a `Listing` or pass through [`printable`].
pub fn print_lines(text: &str) -> Result<(), Failure> {
    let lines: Vec<String> = text.split('\n').map(printable).collect();
    write_line(&lines.join("\n"))
}

/// Prints a file's contents. They are escaped only for a terminal.
pub fn print_document(text: &str) -> Result<(), Failure> {
    match io::stdout().is_terminal() {
        true => print_lines(text),
        false => write_line(text),
    }
}

/// Prints one JSON value on a line of its own.
pub fn print_json(value: &impl Serialize) -> Result<(), Failure> {
    let mut output = Output::new();
    append_json(output.buffer(), value).map_err(Failure::run)?;
    output.buffer().push(b'\n');
    output.flush()
}

/// Prints `value` for `--json`, and otherwise the lines of `text`.
pub fn print_result(
    json: bool,
    value: &impl Serialize,
    text: impl FnOnce() -> String,
) -> Result<(), Failure> {
    match json {
        true => print_json(value),
        false => print_lines(&text()),
    }
}

/// Appends JSON without raw control characters.
pub fn append_json(out: &mut Vec<u8>, value: &impl Serialize) -> serde_json::Result<()> {
    let start = out.len();
    serde_json::to_writer(&mut *out, value)?;
    if out[start..].iter().all(|byte| *byte < 0x7f) {
        return Ok(());
    }
    // serde_json escapes only C0 control characters. The others can occur only in strings, where `\uXXXX` is
    // equivalent.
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

/// Buffered standard output. Each write ends at a record boundary.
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

    /// Returns the buffer to append the next record to.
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

    /// Returns false if the pipe's read end was closed. A write would detect that only when there is something to
    /// write.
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

/// Whether [`confirm`] prompts, and what it does without a terminal.
#[derive(Debug, Clone, Copy)]
pub enum Consent {
    /// `--yes` was given.
    Given,
    /// Without a terminal, the command proceeds.
    Implied,
    /// Without a terminal, the command requires `--yes`.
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

impl Target {
    /// Like [`confirm`], with the target above the prompt. If there is no prompt, announces the target instead.
    pub fn confirm(
        &self,
        consent: impl Into<Consent>,
        question: impl FnOnce() -> String,
        declined: &str,
    ) -> Result<(), Failure> {
        let mut has_asked = false;
        let question = || {
            has_asked = true;
            let text = question();
            let _ = writeln!(
                io::stderr(),
                "This changes {}.",
                printable(&self.description)
            );
            text
        };
        confirm(consent, question, declined)?;
        if !has_asked {
            self.announce();
        }
        Ok(())
    }

    /// Like [`Self::confirm`] for a command that proceeds without a terminal, unless the change has `lockouts`. Those
    /// are shown above the prompt, or in the refusal.
    pub fn confirm_lockouts(
        &self,
        yes: bool,
        lockouts: &[Lockout],
        question: impl FnOnce() -> String,
        declined: &str,
    ) -> Result<(), Failure> {
        if lockouts.is_empty() {
            return self.confirm(yes, question, declined);
        }
        let warnings = Vec::from_iter(lockouts.iter().map(|it| it.warning())).join("; ");
        let question = || {
            let text = question();
            let _ = writeln!(io::stderr(), "Warning: {warnings}.");
            text
        };
        let declined = match io::stdin().is_terminal() {
            true => declined.to_owned(),
            false => format!("{warnings}; {declined}"),
        };
        self.confirm(Consent::required_unless(yes), question, &declined)
    }

    /// Names the target on standard error if a profile is in use, or a variable has overridden it.
    pub fn announce(&self) {
        if self.is_announced {
            print_notice(&format!("changing {}", self.description));
        }
    }
}

/// Prompts the user at a terminal, and accepts only an explicit yes. Any other reply fails with the message `declined`.
/// For a change to a running cluster, use [`Target::confirm`].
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
