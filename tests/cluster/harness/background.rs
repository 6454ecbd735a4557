//! `ringmain` commands that run while a test goes on.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};

use super::node::{CLIENT_PORT, signal};
use super::{Cluster, TIMEOUT};
use crate::support::wait;

/// A command that runs beside the test. Its output must fit into a pipe.
pub struct Background(Child);

impl Background {
    /// Passes only one bootstrap node, so the command must discover the others.
    pub fn start(cluster: &Cluster, node: i32, line: &str) -> Self {
        let mut command = cluster.command(&format!(
            "{line} --bootstrap {}",
            cluster[node].address(CLIENT_PORT)
        ));
        Self::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))
    }

    pub fn spawn(command: &mut Command) -> Self {
        Self(command.spawn().unwrap())
    }

    pub fn input(&mut self, text: &str) {
        self.0
            .stdin
            .as_mut()
            .unwrap()
            .write_all(text.as_bytes())
            .unwrap();
    }

    pub fn signal(&self, number: i32) {
        signal(&self.0, number);
    }

    pub fn exit_code(&mut self) -> Option<i32> {
        wait(&mut self.0, TIMEOUT).and_then(|it| it.code())
    }

    pub fn finish(mut self) -> String {
        self.0.stdin = None;
        assert_eq!(self.exit_code(), Some(0));
        let mut output = String::new();
        self.0
            .stdout
            .take()
            .unwrap()
            .read_to_string(&mut output)
            .unwrap();
        output
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
