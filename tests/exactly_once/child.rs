//! The test's killable child processes. Each runs this test's own binary with a role in its environment. It prints what
//! it does, and exits when its stdin closes.

use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use super::TIMEOUT;
use super::support::eventually;

/// What a process is to do.
#[derive(Clone)]
pub struct Role {
    pub kind: String,
    /// The transactional id, which stays the same across restarts.
    pub id: String,
    pub bootstrap: String,
    pub source: String,
    pub copy: String,
    pub seed: u64,
}

const VARIABLE: &str = "RINGMAIN_EXACTLY_ONCE_ROLE";
/// Distinguishes the lines of a role from those of the test's harness.
const MARK: &str = "> ";

impl Role {
    pub fn from_environment() -> Option<Self> {
        let words = std::env::var(VARIABLE).ok()?;
        let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
        let [kind, id, bootstrap, source, copy, seed] = words.try_into().expect("six words");
        let seed = seed.parse().expect("a number");
        Some(Self {
            kind,
            id,
            bootstrap,
            source,
            copy,
            seed,
        })
    }

    fn words(&self) -> String {
        let Self {
            kind,
            id,
            bootstrap,
            source,
            copy,
            seed,
        } = self;
        format!("{kind} {id} {bootstrap} {source} {copy} {seed}")
    }
}

pub fn say(line: &str) {
    println!("{MARK}{line}");
}

/// Set when the test wants the process to end.
pub fn leaving() -> Arc<AtomicBool> {
    let is_over = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_over);
    thread::spawn(move || {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        flag.store(true, Ordering::Relaxed);
    });
    is_over
}

pub struct Child {
    role: Role,
    process: std::process::Child,
    output: JoinHandle<Vec<String>>,
    said: Vec<String>,
}

impl Child {
    pub fn start(mut role: Role, seed: u64) -> Self {
        role.seed = seed;
        let mut process = Command::new(std::env::current_exe().expect("this binary"))
            .args([
                "--exact",
                "child_process",
                "--include-ignored",
                "--nocapture",
            ])
            .env(VARIABLE, role.words())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("a process");
        let lines = BufReader::new(process.stdout.take().expect("its stdout")).lines();
        let output = thread::spawn(move || {
            let lines = lines.map_while(Result::ok);
            // libtest prints no newline before the role's first line.
            lines
                .filter_map(|line| Some(line.split_once(MARK)?.1.to_owned()))
                .collect()
        });
        Self {
            role,
            process,
            output,
            said: Vec::new(),
        }
    }

    pub fn is(&self, kind: &str) -> bool {
        self.role.kind == kind
    }

    pub fn kill_and_restart(&mut self, seed: u64) {
        let ended = self.process.try_wait().expect("a process");
        assert_eq!(
            ended.map(|it| it.code()),
            None,
            "{} ended by itself",
            self.role.id
        );
        self.process.kill().expect("SIGKILL is sent");
        self.process.wait().expect("its end");
        let next = Self::start(self.role.clone(), seed);
        let former = std::mem::replace(self, next);
        self.said = former.said;
        self.said.extend(former.output.join().expect("its output"));
    }

    /// Lets the process finish its work. Returns all output of this process and its killed predecessors.
    pub fn finish(mut self) -> Vec<String> {
        drop(self.process.stdin.take());
        let process = &mut self.process;
        eventually(&format!("the end of {}", self.role.id), TIMEOUT, || {
            process.try_wait().expect("a process").is_some()
        });
        let status = process.wait().expect("its end");
        assert!(status.success(), "{}: {status}", self.role.id);
        self.said.extend(self.output.join().expect("its output"));
        self.said
    }
}
