//! The secured clusters and the clients of the disaster recovery drill.
//!
//! The clients are kcat, because the tests' own librdkafka is built without TLS.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::{Command, Output, Stdio};

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::json;

use crate::clients;
use crate::harness::security::{ADMIN, APP, Peers, log_in, password};
use crate::harness::{Cluster, TIMEOUT, wait_equal};

pub const LINK: &str = "link";
/// Users that each lack one of the link's rights, and the refusal that they get.
const UNFIT: [(&str, &str); 2] = [
    ("no-topic", "cannot read topic orders"),
    ("no-group", "cannot read group billing"),
];
const PARTITIONS: usize = 8;
const RECORDS_PER_WRITE: usize = 32;

pub fn start_cluster() -> Cluster {
    let settings = [
        ("ringmain.links.promote.quiet.ms", "500"),
        ("ringmain.links.sync.interval.ms", "500"),
    ];
    let mut cluster = Cluster::configure(3, None, &settings);
    cluster.secure(Peers::TlsAndScram);
    cluster.add_tls_listener();
    cluster.revive();
    cluster.wait_healthy();
    for user in [LINK, UNFIT[0].0, UNFIT[1].0] {
        let line = format!("user create {user} --mechanism SCRAM-SHA-512 --password-stdin");
        let output = run_with_input(&mut cluster.command(&line), &password(user));
        assert!(output.status.success(), "{output:?}");
    }
    cluster
}

/// The standby gets these rights from its link.
pub fn grant_rights(primary: &Cluster) {
    let [link, no_topic, no_group] =
        [LINK, UNFIT[0].0, UNFIT[1].0].map(|it| format!("--allow User:{it}"));
    for rights in [
        format!(
            "--allow User:{APP} --producer --consumer --topic orders --group billing --transactional-id shop"
        ),
        format!(
            "{link} {no_topic} {no_group} --operation describe,describe-configs --cluster --topic *"
        ),
        format!("{link} {no_group} --operation read --topic *"),
        format!("{link} {no_topic} --operation describe --group *"),
    ] {
        primary.run(&format!("acl add {rights}"));
    }
}

/// `to` is promoted. A reversal whose new link lacks a right must leave both clusters as they are.
pub fn assert_unfit_links_are_refused(to: &Cluster, from: &Cluster) {
    for (user, refusal) in UNFIT {
        let mut command = to.command(&format!(
            "link reverse dr --yes --bootstrap {}",
            to.tls_bootstrap()
        ));
        command.arg("--target-config").arg(to.tls_config(ADMIN));
        command.arg("--command-config").arg(from.tls_config(ADMIN));
        command.arg("--link-config").arg(to.tls_config(user));
        let output = command.output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{user}: {errors}");
        for words in [refusal, "nothing was changed"] {
            assert!(errors.contains(words), "{user}: {errors}");
        }
        // A fence belongs to a link.
        assert_eq!(from.json("link status"), json!({"links": []}));
        assert_eq!(to.json("link status dr")["state"], "promoted");
    }
}

/// A transactional producer of numbered records to `orders`, and the group `billing`.
#[derive(Default)]
pub struct Shop {
    sent: usize,
    unread: BTreeSet<String>,
    /// Each record's partition, offset and value, as the group has read them.
    read: BTreeSet<String>,
}

impl Shop {
    pub fn create(cluster: &Cluster) -> Self {
        cluster.run(&format!("topic create orders --partitions {PARTITIONS}"));
        cluster.wait_visible(APP, "orders");
        Self::default()
    }

    /// Aborts one transaction, and commits another.
    #[track_caller]
    pub fn write(&mut self, cluster: &Cluster) {
        abort_a_transaction(cluster);
        let numbers = self.sent..self.sent + RECORDS_PER_WRITE;
        let lines = String::from_iter(numbers.clone().map(|it| format!("{it}:{it}\n")));
        let output = produce(cluster, &lines);
        assert!(output.status.success(), "{output:?}");
        self.sent = numbers.end;
        self.unread.extend(numbers.map(|it| it.to_string()));
    }

    #[track_caller]
    pub fn assert_write_fails(cluster: &Cluster) {
        let output = produce(cluster, "key:forgotten\n");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{errors}");
        assert!(errors.contains("Policy violation"), "{errors}");
    }

    /// The group must get each committed record that it has not read yet, and no other.
    #[track_caller]
    pub fn consume(&mut self, cluster: &Cluster) {
        let count = self.unread.len();
        let options = format!("-X auto.offset.reset=earliest -c {count} -G billing orders");
        for line in read(cluster, &options) {
            let (_, value) = line.rsplit_once(' ').unwrap();
            assert!(self.unread.remove(value), "{line}");
            self.read.insert(line);
        }
        assert_eq!(self.unread, BTreeSet::new());
    }

    /// The cluster must get all committed records, once, at the offsets at which the group has read them.
    #[track_caller]
    pub fn assert_complete(&self, cluster: &Cluster) {
        assert_eq!(self.read.len(), self.sent);
        wait_equal("the records", Vec::from_iter(self.read.clone()), || {
            let mut lines = read(cluster, "-C -t orders -e");
            lines.sort();
            lines
        });
    }
}

/// kcat cannot abort on request, so this client logs in without TLS.
fn abort_a_transaction(cluster: &Cluster) {
    let producer: BaseProducer = log_in(&mut clients::config(&cluster.bootstrap()))
        .set("transactional.id", "shop")
        .create()
        .unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    for partition in 0..PARTITIONS as i32 {
        let record = BaseRecord::<(), _>::to("orders").payload("aborted");
        producer.send(record.partition(partition)).unwrap();
    }
    producer.flush(TIMEOUT).unwrap();
    producer.abort_transaction(TIMEOUT).unwrap();
}

/// Sends `KEY:VALUE` lines in one transaction.
fn produce(cluster: &Cluster, lines: &str) -> Output {
    let options = "-P -t orders -K : -X transactional.id=shop -m 60";
    run_with_input(&mut kcat(cluster, options), lines)
}

#[track_caller]
fn read(cluster: &Cluster, options: &str) -> Vec<String> {
    let common = "-X isolation.level=read_committed -X fetch.wait.max.ms=50";
    let mut command = kcat(cluster, &format!("{common} {options}"));
    let output = command.args(["-f", "%p %o %s\n"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().map(str::to_owned).collect()
}

fn kcat(cluster: &Cluster, options: &str) -> Command {
    let mut command = Command::new("timeout");
    command.args(["120", "kcat", "-b", &cluster.tls_bootstrap(), "-F"]);
    command
        .arg(cluster.tls_config(APP))
        .args(options.split(' '));
    command
}

fn run_with_input(command: &mut Command, input: &str) -> Output {
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = piped.stderr(Stdio::piped()).spawn().unwrap();
    // If the command has ended already, its output says why.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    child.wait_with_output().unwrap()
}
