//! What must hold after every event. A violation panics.

use std::fmt::Write;
use std::ops::Range;

use futures_lite::future::{block_on, poll_once};

use super::broker::{Broker, Replica};
use super::damage::NO_SPACE;
use super::history::History;
use super::plan::Cleanup;
use super::records::{Content, Record};
use super::world::{World, partition_in};
use ringmain_base::{LeaderEpoch, NodeId, Offset};
use ringmain_cluster::MetadataImage;
use ringmain_cluster::reports::{Incarnation, LogEnd};
use ringmain_engine::partition::state::Isolation;
use ringmain_protocol::marker::TransactionResult;
use ringmain_storage::AbortedTransaction;
use ringmain_storage::log_manager::PartitionKey;
use ringmain_storage::partition_files::PARTITION_METADATA;

/// A replica is checked again when this changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Observed {
    /// Increases with each move.
    ownership: u64,
    epoch: LeaderEpoch,
    start: Offset,
    gaps_below: Offset,
    high_watermark: Offset,
    end: Offset,
}

impl Observed {
    fn of(replica: &Replica) -> Self {
        Self {
            ownership: replica.log().identity().ownership,
            epoch: replica.leader_epoch(),
            start: replica.log_start(),
            gaps_below: replica.log().gaps_below(),
            high_watermark: replica.high_watermark(),
            end: replica.log_end(),
        }
    }
}

/// The process of a replica, and the count of its moves.
pub type Placement = (Incarnation, u64);

impl World {
    /// `None` while the replica is absent or moving.
    pub fn placement(&self, node: NodeId, key: PartitionKey) -> Option<Placement> {
        let broker = self.broker(node)?;
        let replica = broker.replica(key).filter(|_| !broker.is_moving(key))?;
        Some((broker.incarnation, replica.log().identity().ownership))
    }

    pub fn observe(&self, broker: &Broker) {
        let machine = self.machine(broker.node);
        if machine.is_salvaged.get() {
            return;
        }
        for leader in broker.closing.borrow().values().flatten() {
            self.observe_closing(broker.node, leader);
        }
        for replica in &broker.replicas() {
            let (node, key, observed) = (broker.node, replica.key(), Observed::of(replica));
            assert!(
                !replica.log().is_damaged()
                    || self.has_damaged_segment(node, key)
                    || (machine.lacks_file.get() && replica.log().has_gaps()),
                "node {node} takes an intact replica for damaged"
            );
            if broker.unassigned.borrow_mut().remove(&key) {
                self.trace.count(node, "replica returned");
            }
            if broker.observed.borrow_mut().insert(key, observed) == Some(observed) {
                continue;
            }
            self.trace.log(
                node,
                format_args!("{} {observed:?}", replica.log().dir().display()),
            );
            let mut history = self.history_of(replica);
            history.gaps_below = history.gaps_below.max(observed.gaps_below);
            if replica.is_leader() {
                if self.was_single_replica(broker, key, observed.epoch) {
                    history.resume_epoch(observed.epoch, broker.incarnation, observed.end);
                }
                let first = *history
                    .leaders
                    .entry(observed.epoch)
                    .or_insert(broker.incarnation);
                assert_eq!(
                    first, broker.incarnation,
                    "an epoch has two leaders: node {node}, {observed:?}"
                );
                assert!(
                    replica.tier().is_none_or(|it| {
                        it.end.offset <= observed.start
                            || (!it.has_records() && it.end.offset <= observed.end)
                            || replica.epoch_before(it.end.offset) == it.end.epoch
                    }),
                    "a leader lacks the tier end: node {node}, {observed:?}"
                );
            }
            if self.plan.allows_unclean_election || history.has_missed_cut(replica) {
                continue;
            }
            if replica.is_leader() {
                self.follow_leader(&mut history, node, replica);
                check_latest_offsets(&mut history, replica);
            }
            let end = observed.high_watermark;
            assert!(
                history.matches(replica, end) || history.has_misplaced_epoch(replica, end),
                "replicas disagree below the high watermark: node {node}, {observed:?}"
            );
            let deletes = matches!(history.cleanup, Cleanup::Delete | Cleanup::Internal);
            let start_max = if deletes || history.source.is_some() {
                history.log_start
            } else {
                Offset::ZERO
            };
            let tier_end = self.last_image_with(key).tier(key).map(|it| it.end.offset);
            assert!(
                observed.start <= start_max.max(tier_end.unwrap_or_default())
                    || history.era.is_over,
                "records are deleted that nobody gave up: node {node}, {observed:?}"
            );
            drop(history);
            self.check_electable(key);
        }
    }

    fn follow_leader(&self, history: &mut History, node: NodeId, replica: &Replica) {
        let observed = Observed::of(replica);
        let known = history.committed_end().min(observed.high_watermark);
        assert!(
            history.matches(replica, known),
            "replicas disagree below the high watermark: leader {node}, {observed:?}"
        );
        history.commit(replica, &self.ledger);
        let start = replica.tier().map_or(observed.start, |it| it.start);
        history.log_start = history.log_start.max(start);
    }

    fn observe_closing(&self, node: NodeId, leader: &Replica) {
        if self.plan.allows_unclean_election {
            return;
        }
        let key = leader.key();
        let known = self.history(key).committed_end();
        self.follow_leader(&mut self.history_of(leader), node, leader);
        if leader.high_watermark() > known {
            self.trace.count(node, "commit during shutdown");
            self.check_electable(key);
        }
    }

    /// Whether the partition had no other replica in this epoch when the process registered.
    fn was_single_replica(&self, broker: &Broker, key: PartitionKey, epoch: LeaderEpoch) -> bool {
        let images = self.images.borrow();
        let registered = images.values().find(|image| {
            image
                .registration(broker.node)
                .is_some_and(|it| it.incarnation == broker.incarnation)
        });
        registered
            .and_then(|image| partition_in(image, key))
            .is_some_and(|it| it.leader_epoch == epoch && it.replicas == [broker.node])
    }

    /// Must be called for each image that a control plane publishes.
    pub fn observe_image(&self, node: NodeId, image: &MetadataImage) {
        let former = self.image();
        if let Some(known) = self
            .images
            .borrow_mut()
            .insert(image.version(), image.clone())
        {
            return assert_eq!(known, *image, "images of one version differ");
        }
        if image.version() < former.version() {
            return;
        }
        for broker in self.plan.nodes().filter_map(|node| self.broker(node)) {
            if image
                .registration(broker.node)
                .is_some_and(|it| it.incarnation == broker.incarnation)
            {
                self.machine(broker.node).destroyed.take();
            }
        }
        self.check_automatic_moves(node, &former, image);
        for _ in former.topics_gone_in(image) {
            self.trace.count(node, "topic deleted");
        }
        for (topic, key) in image
            .topics()
            .flat_map(|it| it.keys().map(move |key| (it, key)))
        {
            if former.partition(key).is_none() && former.topics().next().is_some() {
                self.trace.count(
                    node,
                    ["topic created again", "partition added"][usize::from(key.partition > 0)],
                );
            }
            self.histories
                .borrow_mut()
                .entry(key)
                .or_insert_with(|| History::new(self.plan.cleanup_of(&topic.name)));
            self.trace.log(
                node,
                format_args!(
                    "image {}: {} {:?}, ELR {:?}",
                    image.version(),
                    self.folder(key),
                    self.partition(key),
                    image.eligible_leaders(key)
                ),
            );
            let is_cut = self.follow_cut(image, key);
            self.check_tier(former.tier(key).filter(|_| !is_cut), image, key);
            self.count_reassignment(node, &former, key);
            if let Some(change) = change_between(&former, image, key) {
                self.trace.count(node, change);
            }
            self.check_electable(key);
        }
    }

    /// Members of the ISR and ELR have all committed records, flushed. One that is down is checked when it has recovered.
    fn check_electable(&self, key: PartitionKey) {
        let (image, history) = (self.image(), self.history(key));
        let end = history.committed_end();
        // After a cut below its local records, a replica gets its log from the object store.
        if history.is_after_cut() && image.tier(key).is_some_and(|it| it.end.offset >= end) {
            return;
        }
        let in_sync = partition_in(&image, key)
            .into_iter()
            .flat_map(|it| it.isr.iter().copied());
        let eligible = image.eligible_leaders(key).into_iter();
        for node in in_sync.chain(eligible.filter(|it| !self.machine(*it).is_restored.get())) {
            if let Some(replica) = self.broker(node).and_then(|it| it.replica(key))
                && !self.machine(node).destroyed.borrow().contains(&key)
                && !self.machine(node).is_salvaged.get()
            {
                let flushed = replica.log().durable_offset();
                assert!(
                    flushed >= end && history.matches(&replica, end),
                    "an electable replica lacks committed records: node {node} has flushed {flushed} of {end} in {}, {:?}",
                    self.folder(key),
                    replica.end()
                );
            }
        }
    }

    /// Returns the end of the committed records that a follower has and must retain. Records committed in a later epoch
    /// than the follower's do not count, because its leader may never have had them.
    pub fn committed_prefix(&self, replica: &Replica) -> Option<Offset> {
        let history = self.history(replica.key());
        let known = history
            .committed
            .iter()
            .rev()
            .filter(|(_, epoch)| *epoch <= replica.leader_epoch());
        known
            .map(|(record, _)| record.offset.next())
            .find(|end| *end > history.log_start && history.matches(replica, *end))
    }

    pub fn check_truncation(
        &self,
        node: NodeId,
        replica: &Replica,
        committed_prefix: Option<Offset>,
    ) {
        let end = replica.log_end();
        assert!(
            Some(end) >= committed_prefix,
            "committed records are truncated: node {node} cut {committed_prefix:?} to {end}"
        );
    }

    /// `has_stayed` means that the leader's [`Placement`] has not changed during the request.
    pub fn check_acknowledged(
        &self,
        key: PartitionKey,
        has_stayed: bool,
        base: Offset,
        contents: impl Iterator<Item = Content>,
    ) {
        if self.plan.allows_unclean_election {
            return;
        }
        for (offset, content) in (base.0..).map(Offset).zip(contents) {
            let has_it = |it: &History| {
                it.committed_at(offset)
                    .is_some_and(|it| it.content == content)
            };
            if self.history(key).lineage().any(has_it) {
                continue;
            }
            let committed = self.history(key).committed_at(offset).map(|it| it.content);
            // The flush of a move may have committed it. The replica's successor must have it.
            if committed.is_none() && !has_stayed {
                let former = self.history(key).promised.insert(offset, content);
                assert!(
                    former.is_none_or(|it| it == content),
                    "offset {offset} is acknowledged twice"
                );
                continue;
            }
            assert_eq!(
                committed,
                Some(content),
                "an acknowledged record is not committed: offset {offset}"
            );
        }
    }

    /// A read_committed consumer gets committed records only, and skips exactly those of aborted transactions.
    pub fn check_consumed(
        &self,
        node: NodeId,
        key: PartitionKey,
        records: &[Record],
        aborted: &[AbortedTransaction],
    ) {
        if self.plan.allows_unclean_election {
            return;
        }
        let newest = self.history(key);
        for record in records {
            let has_it = |it: &&History| it.committed_at(record.offset) == Some(*record);
            let history = newest.lineage().find(has_it).unwrap_or(&newest);
            assert_eq!(
                Some(*record),
                history.committed_at(record.offset),
                "node {node} shows a record that is not committed"
            );
            if let Content::Data {
                transaction: Some(transaction),
                ..
            } = record.content
                && !history.has_expired(record.producer.id)
                && !newest.is_overruled(transaction)
            {
                let covers = |it: &AbortedTransaction| {
                    it.producer_id == record.producer.id
                        && (it.first_offset..it.last_offset).contains(&record.offset)
                };
                let shown = if aborted.iter().any(covers) {
                    TransactionResult::Abort
                } else {
                    TransactionResult::Commit
                };
                // A replica that has replayed its log also counts the markers that are not committed yet.
                let is_marker = |it: &Record| {
                    it.producer.id == record.producer.id
                        && it.offset > record.offset
                        && it.content == Content::Marker(shown)
                };
                assert!(
                    self.ledger.result_of(transaction).is_some()
                        || history.appended.values().any(is_marker),
                    "node {node} shows an open transaction: {record:?}"
                );
                self.ledger.observe_result(transaction, shown, "a consumer");
            }
        }
    }

    /// Whether the plan or the operator gives up committed records.
    pub fn may_lose_records(&self) -> bool {
        let mut machines = self.plan.nodes().map(|it| self.machine(it));
        self.plan.allows_unclean_election
            || self.trace.count_of("unclean election") > 0
            || machines
                .any(|it| it.lacks_file.get() || it.is_salvaged.get() || it.is_restored.get())
    }

    /// A reader that has seen no epoch above `read_epoch` must not skip the records of a later one, which have taken
    /// the offsets of lost records.
    pub fn check_resumed_after_loss(
        &self,
        key: PartitionKey,
        first: &Record,
        read_epoch: LeaderEpoch,
    ) {
        let (history, before) = (self.history(key), first.offset.plus(-1));
        // A deposed leader has another log.
        let is_current = history.committed_at(first.offset) == Some(*first);
        let is_readable = before >= history.log_start.max(history.gaps_below);
        let skipped = history
            .committed_at(before)
            .filter(|it| it.epoch > read_epoch);
        assert!(
            !is_current || !is_readable || skipped.is_none(),
            "a group's offset skips {skipped:?}"
        );
    }

    /// `records` must be all that the partition has at these offsets, unless compaction has removed some.
    pub fn check_none_skipped(
        &self,
        key: PartitionKey,
        offsets: Range<Offset>,
        records: &[Record],
    ) {
        let history = self.history(key);
        let is_dense = matches!(history.cleanup, Cleanup::Never | Cleanup::Delete);
        let is_complete = |history: &History| {
            let all = (offsets.start.0..offsets.end.0).map(Offset);
            (all.filter(|it| !history.is_gap(*it))).eq(records.iter().map(|it| it.offset))
        };
        assert!(
            !is_dense || history.lineage().any(is_complete),
            "a consumer skips records in {offsets:?}"
        );
    }

    /// Checks that only injected damage takes a replica offline.
    pub fn check_offline(&self, node: NodeId, key: PartitionKey, reason: &str) {
        let is_expected = (reason.contains(PARTITION_METADATA)
            && self.trace.count_of("damaged folder") > 0)
            || (reason.contains("commit log") && self.trace.count_of("damaged commit log") > 0)
            || self.machine(node).lacks_file.get()
            || (reason.contains("disk is full") && self.has_injected_fault(node, "full disk"))
            || (reason.contains("no storage space") && self.has_injected_fault(node, NO_SPACE))
            || self.has_damaged_segment(node, key);
        assert!(
            is_expected,
            "node {node} cannot open {}: {reason}",
            self.folder(key)
        );
        self.trace.count(node, "offline replica");
    }

    pub fn record_injected_fault(&self, node: NodeId, fault: &'static str) {
        self.trace.count(node, fault);
        self.machine(node)
            .injected_faults
            .borrow_mut()
            .insert(fault);
    }

    pub fn has_injected_fault(&self, node: NodeId, fault: &str) -> bool {
        self.machine(node).injected_faults.borrow().contains(fault)
    }

    /// Checks that only an injected fatal fault ends a process.
    pub fn check_exit(&self, node: NodeId, message: &str) {
        let is_expected = self.machine(node).lacks_file.get()
            || (message.contains("free some space") && self.has_injected_fault(node, NO_SPACE))
            || (message.contains("replica-dirs")
                && self.has_injected_fault(node, "unwritable map"));
        assert!(is_expected, "node {node} ends: {message}");
        self.trace.count(node, "exit");
    }

    pub fn describe(&self) -> String {
        let (image, mut text) = (self.image(), String::new());
        for key in self.keys() {
            writeln!(
                text,
                "{}: {:?}, ELR {:?}",
                self.folder(key),
                self.partition(key),
                image.eligible_leaders(key)
            )
            .unwrap();
        }
        for broker in self.plan.nodes().filter_map(|node| self.broker(node)) {
            let replicas: Vec<_> = broker.replicas().iter().map(Observed::of).collect();
            writeln!(
                text,
                "node {}: {:?}, image {}, {replicas:?}",
                broker.node,
                broker.control.not_ready(),
                broker.image().version()
            )
            .unwrap();
        }
        text
    }
}

/// Returns the ListOffsets result for "latest", or `None` on an error.
pub fn latest_offset(replica: &Replica, isolation: Isolation) -> Option<Offset> {
    let listed = block_on(poll_once(replica.find_offset(
        -1,
        9,
        LeaderEpoch::UNKNOWN,
        isolation,
    )));
    listed.expect("it needs no I/O").ok().map(|it| it.offset)
}

/// Ignores older leaders, which a client that has seen a newer one does not query.
fn check_latest_offsets(history: &mut History, leader: &Replica) {
    let epoch = leader.leader_epoch();
    for (last, isolation) in history
        .latest
        .iter_mut()
        .zip([Isolation::HighWatermark, Isolation::Committed])
    {
        if let Some(offset) = latest_offset(leader, isolation)
            && last.is_none_or(|last| last.epoch <= epoch)
        {
            // An open transaction whose first records are deleted holds the LSO wherever a replica's log starts.
            let is_comparable = isolation == Isolation::HighWatermark
                || history.log_start == Offset::ZERO
                || offset > history.log_start;
            let former = last
                .replace(LogEnd { epoch, offset })
                .filter(|_| is_comparable);
            assert!(
                former.is_none_or(|it| it.offset <= offset),
                "the latest offset goes back: from {former:?} to {offset}, {isolation:?}"
            );
        }
    }
}

fn change_between(
    former: &MetadataImage,
    image: &MetadataImage,
    key: PartitionKey,
) -> Option<&'static str> {
    let (old, new) = partition_in(former, key).zip(partition_in(image, key))?;
    Some(match new.leader {
        _ if old == new => return None,
        leader if leader == old.leader => match new.isr.len().cmp(&old.isr.len()) {
            std::cmp::Ordering::Less => "ISR shrink",
            std::cmp::Ordering::Equal => "ISR change refused",
            std::cmp::Ordering::Greater => "ISR expansion",
        },
        NodeId(-1) => "no leader",
        leader if old.isr.contains(&leader) => "ISR election",
        leader if former.eligible_leaders(key).contains(&leader) => "ELR election",
        _ => "unclean election",
    })
}
