//! What `disk move` and `disk drain` share: submitting moves between a broker's disks, their throttle and their progress.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use kafka_protocol::ResponseError;
use serde::Serialize;

use super::{Disk, Node};
use crate::reassign::throttle::Rate;
use ringmain_base::text::counted;
use ringmain_base::units::show_bytes;
use ringmain_client::configs::{ConfigSource, Resource};
use ringmain_client::reassignments::{PARTITIONS_PER_REQUEST_MAX, TopicPartition};
use ringmain_client::{ClientError, Cluster};
use ringmain_command::output::print_lines;
use ringmain_command::{Column, ConnectArgs, Failure, Listing, print_notice};
use ringmain_config::dir_moves::MOVE_RATE;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The interval between progress lines if there is no terminal for a bar.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Move {
    topic: String,
    partition: i32,
    bytes: u64,
    pub to: String,
}

pub(super) type Plan = BTreeMap<TopicPartition, Move>;

pub(super) fn total_bytes(plan: &Plan) -> u64 {
    plan.values()
        .fold(0, |sum, it| it.bytes.saturating_add(sum))
}

/// The moves off the disk that are in progress.
pub(super) fn running(disks: &[Disk], source: usize) -> Plan {
    let replicas = disks[source].dir.replicas.iter();
    let moves = replicas.filter_map(|(name, bytes)| {
        let target = disks.iter().find(|it| it.dir.futures.contains_key(name))?;
        Some((name.clone(), move_of(name, *bytes, target)))
    });
    moves.collect()
}

pub(super) fn move_of(name: &TopicPartition, bytes: u64, target: &Disk) -> Move {
    Move {
        topic: name.0.clone(),
        partition: name.1,
        bytes,
        to: target.dir.path.clone(),
    }
}

/// Returns the bytes still to be copied to `disks`.
pub(super) fn missing_bytes(disks: &[Disk], moves: &Plan) -> u64 {
    let copied = |name| disks.iter().find_map(|it| it.dir.futures.get(name));
    moves.iter().fold(0, |sum, (name, it)| {
        let missing = it.bytes.saturating_sub(copied(name).copied().unwrap_or(0));
        missing.saturating_add(sum)
    })
}

pub(super) fn print_moves(moves: &[&Move]) -> Result<(), Failure> {
    use Column::{Number, Text};
    if moves.is_empty() {
        return Ok(());
    }
    let mut listing = Listing::new(&[Text("PARTITION"), Number("SIZE"), Text("TO")]);
    for it in moves {
        let partition = format!("{}-{}", it.topic, it.partition);
        listing.row([partition, show_bytes(it.bytes), it.to.clone()]);
    }
    print_lines(&listing.text())
}

pub(super) struct Mover<'a> {
    pub cluster: Cluster,
    /// The node's state when the command started.
    pub node: &'a Node,
    pub connect: &'a ConnectArgs,
    pub throttle: Option<Rate>,
}

impl Mover<'_> {
    /// Sets the throttle and announces the plan. Pass the result to [`Self::end`].
    pub fn begin(&mut self, plan: &Plan, json: bool) -> Result<Option<Option<String>>, Failure> {
        let former_rate = self.set_throttle()?;
        if !json && !plan.is_empty() {
            let (count, bytes) = (counted(plan.len() as u64, "replica"), total_bytes(plan));
            print_notice(&format!("moving {count}, {}", show_bytes(bytes)));
        }
        Ok(former_rate)
    }

    /// Restores the throttle.
    pub fn end(&mut self, former_rate: Option<Option<String>>) -> Result<(), Failure> {
        let Some(rate) = former_rate else {
            return self.mention_throttle();
        };
        self.set(MOVE_RATE, rate.as_deref())?;
        // Kafka may describe the former value for a moment.
        mention(rate);
        Ok(())
    }

    pub fn mention_throttle(&mut self) -> Result<(), Failure> {
        self.own_throttle().map(mention)
    }

    fn own_throttle(&mut self) -> Result<Option<String>, Failure> {
        let broker = &self.node.broker;
        let client = self.cluster.broker(&broker.address)?;
        let mut found = client.describe_configs(Resource::Broker(broker.id), Some(&[MOVE_RATE]))?;
        let own = found.pop().filter(|it| it.source == ConfigSource::Broker);
        Ok(own.and_then(|it| it.value))
    }

    /// Describes the broker's disks. If the broker is restarting, waits up to the timeout.
    pub fn describe(&mut self) -> Result<Vec<Disk>, Failure> {
        let started = Instant::now();
        loop {
            match Node::describe(&mut self.cluster, self.node.broker.clone()) {
                Ok(node) => return Ok(node.disks),
                Err(error) if started.elapsed() >= self.connect.timeout => {
                    return Err(error.into());
                }
                Err(_) => {
                    std::thread::sleep(POLL_INTERVAL);
                    if let Ok(cluster) = self.connect.connect() {
                        self.cluster = cluster;
                    }
                }
            }
        }
    }

    pub fn submit<'m>(
        &mut self,
        moves: impl Iterator<Item = (&'m TopicPartition, &'m str)>,
    ) -> Result<(), Failure> {
        use ResponseError::{ReplicaNotAvailable, UnknownTopicOrPartition};
        let mut by_target: BTreeMap<&str, Vec<&TopicPartition>> = BTreeMap::new();
        for (name, to) in moves {
            by_target.entry(to).or_default().push(name);
        }
        let client = self.cluster.broker(&self.node.broker.address)?;
        // The replica was deleted or reassigned meanwhile.
        let gone = [ReplicaNotAvailable.code(), UnknownTopicOrPartition.code()];
        for (to, replicas) in by_target {
            for chunk in replicas.chunks(PARTITIONS_PER_REQUEST_MAX) {
                let mut refusals = client.move_to_dir(to, chunk)?.into_iter();
                if let Some(((topic, partition), code)) = refusals.find(|it| !gone.contains(&it.1))
                {
                    let what = format!("cannot move {topic}-{partition} to {to}");
                    return Err(ClientError::refused(what, code, None).into());
                }
            }
        }
        Ok(())
    }

    /// Returns the broker's own former value if `--throttle` has replaced it.
    pub fn set_throttle(&mut self) -> Result<Option<Option<String>>, Failure> {
        let Some(rate) = self.throttle else {
            return Ok(None);
        };
        let former = self.own_throttle()?;
        let value = rate.bytes_per_second().map(|it| it.to_string());
        self.set(MOVE_RATE, value.as_deref())?;
        // Restore nothing after `off`, which is permanent. If the rate is unchanged or moves are running, an
        // interrupted command has probably left it.
        let is_idle = self.node.disks.iter().all(|it| it.dir.futures.is_empty());
        let is_lasting = |it: &String| is_idle && value.as_ref().is_some_and(|new| new != it);
        Ok(Some(former.filter(is_lasting)))
    }

    pub fn set(&mut self, name: &str, value: Option<&str>) -> Result<(), Failure> {
        let broker = &self.node.broker;
        let client = self.cluster.broker(&broker.address)?;
        Ok(client.set_config(Resource::Broker(broker.id), name, value)?)
    }
}

/// A throttle left by an interrupted command cannot be distinguished from one that the operator set.
fn mention(rate: Option<String>) {
    if let Some(rate) = rate.and_then(|it| it.parse().ok()) {
        print_notice(&format!(
            "the node's moves between disks stay throttled to {}/s; add `--throttle off` to end that",
            show_bytes(rate)
        ));
    }
}

/// Updates the progress bar or, without one, prints a line periodically.
pub(super) struct Progress {
    reported_at: Instant,
    polled_at: Instant,
}

impl Progress {
    pub fn new() -> Self {
        Self {
            reported_at: Instant::now(),
            polled_at: Instant::now(),
        }
    }

    pub fn begin_poll(&mut self) {
        self.polled_at = Instant::now();
    }

    /// Returns the pause before the next poll.
    pub fn show(
        &mut self,
        bar: &ProgressBar,
        total_bytes: u64,
        missing_bytes: u64,
        replicas_left: usize,
    ) -> Duration {
        let left = counted(replicas_left as u64, "replica");
        let done = total_bytes.saturating_sub(missing_bytes);
        if bar.is_hidden() && self.reported_at.elapsed() >= LINE_INTERVAL {
            self.reported_at = Instant::now();
            let (done, total) = (show_bytes(done), show_bytes(total_bytes));
            print_notice(&format!("{done} of {total} copied, {left} left"));
        }
        bar.set_length(total_bytes);
        bar.set_position(done);
        bar.set_message(left);
        // A broker with many partitions is polled less often.
        (4 * self.polled_at.elapsed()).clamp(POLL_INTERVAL, LINE_INTERVAL)
    }
}
