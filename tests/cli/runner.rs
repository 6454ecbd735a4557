//! Runs the built binary as a client command.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::thread;

use serde_json::Value;

pub use crate::support::waiting::TIMEOUT;
use crate::support::{self, broker_binary};

pub struct Ended {
    pub code: Option<i32>,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

impl Ended {
    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.stdout).expect("text on stdout")
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.stdout).expect("JSON on stdout")
    }

    /// Asserts that the command succeeded.
    #[track_caller]
    pub fn ok(self) -> Self {
        assert_eq!(self.code, Some(0), "stderr: {}", self.stderr);
        assert_eq!(self.stderr, "", "nothing to say on stderr");
        self
    }
}

pub fn command(bootstrap: &str, words: &[&str]) -> Command {
    program(&broker_binary(), bootstrap, words)
}

/// Like [`command`], on a terminal. All its output comes on stdout.
pub fn terminal_command(bootstrap: &str, line: &str) -> Command {
    let line = format!("{} {line}", broker_binary());
    program("script", bootstrap, &["-qc", &line, "/dev/null"])
}

fn program(path: &str, bootstrap: &str, words: &[&str]) -> Command {
    let mut command = Command::new(path);
    command
        .args(words)
        .env("RINGMAIN_BOOTSTRAP", bootstrap)
        .env("RINGMAIN_PROFILE", "")
        .env_remove("RINGMAIN_COMMAND_CONFIG")
        .env_remove("RINGMAIN_REGISTRY")
        .env("TZ", "UTC")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// Runs a command to completion, with `input` on stdin.
pub fn run(bootstrap: &str, words: &[&str], input: &[u8]) -> Ended {
    finish(command(bootstrap, words), input)
}

/// Like [`run`], for a [`command`] that the test has changed.
pub fn finish(mut command: Command, input: &[u8]) -> Ended {
    let mut child = command.spawn().expect("it starts");
    let mut stdin = child.stdin.take().expect("stdin is piped");
    let input = input.to_vec();
    // A command that fails early does not read its input.
    let writer = thread::spawn(move || drop(stdin.write_all(&input)));
    let stdout = read_to_end(child.stdout.take().expect("stdout is piped"));
    let stderr = read_to_end(child.stderr.take().expect("stderr is piped"));
    let code = wait(&mut child, &format!("{command:?}"));
    writer.join().expect("the input is written");
    Ended {
        code,
        stdout: stdout.join().expect("stdout is read"),
        stderr: String::from_utf8(stderr.join().expect("stderr is read")).expect("text"),
    }
}

pub fn read_to_end(mut source: impl Read + Send + 'static) -> thread::JoinHandle<Vec<u8>> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        source.read_to_end(&mut bytes).expect("a pipe is read");
        bytes
    })
}

/// The exit code, or none after a signal.
pub fn wait(child: &mut Child, what: &str) -> Option<i32> {
    let Some(status) = support::wait(child, TIMEOUT) else {
        let _ = child.kill();
        panic!("`{what}` did not end");
    };
    status.code()
}
