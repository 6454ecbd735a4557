//! The end of the local node's log, from a file or from the journal.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use super::archive::{Content, Part};
use ringmain_base::units::show_bytes;
use ringmain_io::device::within;

const PATH: &str = "local/log.txt";
const LOG_BYTES_MAX: u64 = 8 << 20;
const JOURNAL_LINES_MAX: usize = 10_000;

pub fn collect(file: Option<&Path>, timeout: Duration) -> Part {
    let read = match file {
        Some(path) => {
            let owned = path.to_owned();
            let read = within(timeout, move || end_of(&owned)).flatten();
            read.map_err(|error| format!("cannot read {}: {error}", path.display()))
        }
        None => journal(timeout)
            .map_err(|error| format!("no log from journalctl: {error}; give --log FILE")),
    };
    match read {
        Ok((text, cut)) => Part {
            cut,
            ..Part::new(PATH, Ok(Content::Messages(text)))
        },
        Err(reason) => Part::new(PATH, Err(reason)),
    }
}

/// Returns the text, and a description of what was cut.
fn end_of(path: &Path) -> io::Result<(String, Option<String>)> {
    let mut file = File::open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is no file; save the log to one first"));
    }
    let skipped = metadata.len().saturating_sub(LOG_BYTES_MAX);
    file.seek(SeekFrom::Start(skipped))?;
    let mut bytes = Vec::new();
    file.take(LOG_BYTES_MAX).read_to_end(&mut bytes)?;
    // A crash, or logrotate's copytruncate, leaves runs of zeros. Other control characters mean binary data.
    let is_binary = |byte: &u8| matches!(byte, 1..=6 | 14..=26);
    if bytes.iter().any(is_binary) {
        return Err(io::Error::other(
            "it is not text; give the node's log as --log",
        ));
    }
    let text = String::from_utf8_lossy(&bytes).replace('\0', "");
    if skipped == 0 {
        return Ok((text, None));
    }
    let lines = text.split_once('\n').map_or("", |it| it.1);
    let cut = format!(
        "only the last {} of {}",
        show_bytes(LOG_BYTES_MAX),
        show_bytes(metadata.len())
    );
    Ok((lines.to_owned(), Some(cut)))
}

fn journal(timeout: Duration) -> io::Result<(String, Option<String>)> {
    let mut command = Command::new("journalctl");
    command
        .args([
            "--unit=ringmain",
            "--output=short-iso",
            "--no-pager",
            "--quiet",
        ])
        .arg(format!("--lines={JOURNAL_LINES_MAX}"));
    let (status, output) = run(command, timeout)?;
    if !status.success() {
        let first = output.lines().next().map(str::to_owned);
        return Err(io::Error::other(first.unwrap_or(status.to_string())));
    }
    if output.is_empty() {
        let reason = "it has no lines of the unit `ringmain` that this user may read";
        return Err(io::Error::other(reason));
    }
    let is_cut = output.lines().count() >= JOURNAL_LINES_MAX;
    let cut = is_cut.then(|| format!("only the last {JOURNAL_LINES_MAX} lines"));
    Ok((output, cut))
}

/// Returns stdout and stderr as one text. A program that takes too long, or prints too much, is killed.
pub fn run(mut command: Command, timeout: Duration) -> io::Result<(ExitStatus, String)> {
    let (reader, writer) = io::pipe()?;
    command.stdin(Stdio::null());
    let mut child = command.stdout(writer.try_clone()?).stderr(writer).spawn()?;
    // The command holds the pipe's write end open.
    drop(command);
    let read = within(timeout, move || {
        let mut bytes = Vec::new();
        let read = reader.take(4 * LOG_BYTES_MAX).read_to_end(&mut bytes);
        read.map(|_| String::from_utf8_lossy(&bytes).into_owned())
    });
    match read.flatten() {
        Ok(output) => Ok((child.wait()?, output)),
        Err(error) => {
            // Do not wait for the child: on a hung disk it would never exit.
            let _ = child.kill();
            Err(error)
        }
    }
}
