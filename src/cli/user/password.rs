//! Reads a password. It is never taken as an argument, which would be visible to other users and in the shell's
//! history.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::path::PathBuf;

use clap::Args;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use ringmain_command::{Failure, interrupt};

const PASSWORD_BYTES_MAX: usize = 1024;

#[derive(Debug, Args)]
pub(crate) struct PasswordArgs {
    /// Read the password from standard input instead of asking for it
    #[arg(long)]
    password_stdin: bool,
    /// Read the password from a file instead of asking for it
    #[arg(long, value_name = "FILE", conflicts_with = "password_stdin")]
    password_file: Option<PathBuf>,
}

impl PasswordArgs {
    pub fn is_given(&self) -> bool {
        self.password_stdin || self.password_file.is_some()
    }

    pub fn read(&self) -> Result<String, Failure> {
        let bytes = if let Some(path) = &self.password_file {
            File::open(path).and_then(read_limited).map_err(|error| {
                Failure::usage(format!("cannot read {}: {error}", path.display()))
            })?
        } else if io::stdin().is_terminal() {
            let [first, second] = prompt_twice()?;
            if first != second {
                return Err(Failure::usage("the passwords differ; nothing was changed"));
            }
            first.into_bytes()
        } else if self.password_stdin {
            read_limited(io::stdin()).map_err(unreadable)?
        } else {
            return Err(Failure::usage(
                "there is no terminal to ask for the password; give --password-stdin or --password-file",
            ));
        };
        parse(&bytes).map_err(|it| Failure::usage(format!("the password {it}")))
    }
}

fn read_limited(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    // Read enough to detect a password that is too long.
    source
        .take(2 * PASSWORD_BYTES_MAX as u64)
        .read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Drops a byte order mark and one line ending, which editors and `echo` add.
fn parse(bytes: &[u8]) -> Result<String, String> {
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    let bytes = bytes.strip_suffix(b"\n").unwrap_or(bytes);
    let bytes = bytes.strip_suffix(b"\r").unwrap_or(bytes);
    if bytes.len() > PASSWORD_BYTES_MAX {
        return Err(format!("is longer than {PASSWORD_BYTES_MAX} bytes"));
    }
    match str::from_utf8(bytes) {
        Ok("") => Err("is empty".to_owned()),
        Ok(text) if !text.contains(['\n', '\r', '\0']) => Ok(text.to_owned()),
        _ => Err("must be one line of UTF-8 text".to_owned()),
    }
}

fn prompt_twice() -> Result<[String; 2], Failure> {
    let original = tcgetattr(io::stdin()).map_err(unreadable)?;
    let mut hidden = original.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    hidden.local_modes.insert(LocalModes::ECHONL);
    let restore = move || tcsetattr(io::stdin(), OptionalActions::Now, &original);
    let restore_on_signal = restore.clone();
    interrupt::on_signal(move |signal| {
        let _ = restore_on_signal();
        interrupt::die_of(signal)
    })?;
    tcsetattr(io::stdin(), OptionalActions::Now, &hidden).map_err(unreadable)?;
    let answers = prompt("Password: ").and_then(|first| Ok([first, prompt("Repeat it: ")?]));
    restore().map_err(unreadable)?;
    answers.map_err(unreadable)
}

fn prompt(text: &str) -> io::Result<String> {
    io::stderr().write_all(text.as_bytes())?;
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(line)
}

fn unreadable(error: impl std::fmt::Display) -> Failure {
    Failure::run(format!("cannot read the password: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_one_line_with_its_blanks() {
        for bytes in [&b" a b "[..], b" a b \n", b"\xef\xbb\xbf a b \r\n"] {
            assert_eq!(parse(bytes).unwrap(), " a b ");
        }
        for bytes in [
            &b""[..],
            b"\n",
            b"a\nb",
            b"a\n\n",
            b"\xff",
            b"a\0",
            &[b'a'; 1025],
        ] {
            assert!(parse(bytes).is_err(), "{bytes:?}");
        }
    }
}
