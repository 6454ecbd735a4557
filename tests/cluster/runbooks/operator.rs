//! Follows a runbook line by line, and checks with librdkafka that clients are served meanwhile.

use std::collections::{BTreeSet, VecDeque};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use rdkafka::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tempfile::TempDir;

use crate::clients::{self, Deliveries};
use crate::harness::security::ADMIN;
use crate::harness::{Cluster, TIMEOUT, wait_for};
use crate::support::manual::{code_lines, page};
use crate::support::{broker_binary, temp_dir};

const PARTITIONS: i32 = 8;

/// A test must take each line of the runbook's code blocks, in order.
pub struct Operator {
    lines: VecDeque<String>,
    /// The working directory. It has `ringmain` and the profiles.
    home: TempDir,
    /// The value of `$NODE`.
    pub node: i32,
    /// The addresses that stand for the runbook's host `primary-1`.
    primary: String,
}

impl Operator {
    /// The current profile, `primary`, names `cluster`.
    pub fn new(title: &str, cluster: &Cluster) -> Self {
        let page = page("runbooks.md");
        let (_, section) = page.split_once(&format!("\n## {title}\n")).expect(title);
        let mut lines = code_lines(section.split("\n## ").next().unwrap());
        lines.retain(|it| !it.is_empty());
        let operator = Self {
            lines: lines.into(),
            home: temp_dir(),
            node: 1,
            primary: bootstrap(cluster),
        };
        symlink(broker_binary(), operator.home.path().join("ringmain")).unwrap();
        operator.add_profile("primary", cluster);
        operator.execute("ringmain profile use primary");
        operator
    }

    /// The profile of a secured cluster uses its TLS listener.
    pub fn add_profile(&self, name: &str, cluster: &Cluster) {
        let mut line = format!(
            "ringmain profile create {name} --bootstrap {}",
            bootstrap(cluster)
        );
        if cluster.security.is_some() {
            line += &format!(" --command-config {}", cluster.tls_config(ADMIN).display());
        }
        self.execute(&line);
    }

    pub fn add_file(&self, name: &str, original: &Path) {
        std::fs::copy(original, self.home.path().join(name)).unwrap();
    }

    /// Runs the next line, which must have `words`, and returns its output.
    #[track_caller]
    pub fn run(&mut self, words: &str) -> String {
        self.run_until(words, |_| true)
    }

    /// Like [`Self::run`], for a command that the operator repeats until it shows something.
    #[track_caller]
    pub fn run_until(&mut self, words: &str, is_shown: impl Fn(&str) -> bool) -> String {
        let line = self.take(words);
        assert!(!line.starts_with('#'), "{line}");
        wait_for(&line, || match self.execute(&line) {
            output if is_shown(&output) => Ok(output),
            output => Err(output),
        })
    }

    /// Takes a step that is a comment or needs root, and that the test therefore performs itself.
    #[track_caller]
    pub fn by_hand(&mut self, words: &str) {
        let line = self.take(words);
        assert!(
            line.starts_with("# ") || line.starts_with("sudo "),
            "{line}"
        );
    }

    /// Repeats the next `count` lines.
    pub fn repeat_next(&mut self, count: usize) {
        for _ in 0..count {
            self.lines.push_front(self.lines[count - 1].clone());
        }
    }

    #[track_caller]
    pub fn finish(self) {
        assert!(self.lines.is_empty(), "not run: {:?}", self.lines);
    }

    #[track_caller]
    fn take(&mut self, words: &str) -> String {
        let line = self.lines.pop_front().expect(words);
        assert!(line.contains(words), "`{words}` is not in `{line}`");
        line
    }

    #[track_caller]
    fn execute(&self, line: &str) -> String {
        let home = self.home.path();
        let path = format!("{}:{}", home.display(), std::env::var("PATH").unwrap());
        let output = Command::new("timeout")
            .args(["120", "sh", "-c"])
            .arg(line.replace("primary-1:9093", &self.primary))
            .current_dir(home)
            .env_clear()
            .env("PATH", path)
            .env("HOME", home)
            .env("NODE", self.node.to_string())
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        println!("$ {line}\n{stderr}{stdout}");
        assert!(output.status.success(), "{line}: {stderr}");
        stdout.into_owned()
    }
}

fn bootstrap(cluster: &Cluster) -> String {
    match cluster.security {
        Some(_) => cluster.tls_bootstrap(),
        None => cluster.bootstrap(),
    }
}

/// An idempotent producer of numbered records to the topic `orders`.
pub struct Orders {
    producer: BaseProducer<Deliveries>,
    deliveries: Deliveries,
    sent: usize,
}

impl Orders {
    pub fn create(cluster: &Cluster) -> Self {
        cluster.run(&format!("topic create orders --partitions {PARTITIONS}"));
        let (mut config, deliveries) =
            (clients::config(&cluster.bootstrap()), Deliveries::default());
        let mut orders = Self {
            producer: clients::producer(config.set("enable.idempotence", "true"), &deliveries),
            deliveries,
            sent: 0,
        };
        orders.write();
        orders
    }

    /// Writes a record to each partition.
    #[track_caller]
    pub fn write(&mut self) {
        for partition in 0..PARTITIONS {
            let value = self.sent.to_string();
            let record = BaseRecord::with_opaque_to("orders", Box::new(self.sent));
            let record = record.partition(partition).payload(value.as_bytes());
            clients::send(&self.producer, record);
            self.sent += 1;
        }
        self.producer.flush(TIMEOUT).unwrap();
        assert_eq!(self.deliveries.with(|it| it.failed.pop()), None);
    }

    /// Writes once more. Each record must then be at the offset at which it was acknowledged.
    #[track_caller]
    pub fn assert_complete(&mut self, cluster: &Cluster) {
        self.write();
        let mut read = BTreeSet::new();
        let consumer = clients::consumer(&cluster.bootstrap(), "orders", PARTITIONS);
        clients::consume(&consumer, self.sent, TIMEOUT, |it| {
            let number: usize = it.payload_view::<str>().unwrap().unwrap().parse().unwrap();
            read.insert((number, it.partition(), it.offset()));
        });
        let acknowledged = self.deliveries.with(|it| it.acknowledged.clone());
        assert_eq!(read, BTreeSet::from_iter(acknowledged));
    }
}
