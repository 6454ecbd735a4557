//! Plans how a partition of the old primary becomes a mirror of the cluster that was in use, its new source.
//!
//! The plan compares batch headers backwards from the end of the former copy. So its cost depends on how far the logs
//! differ, and not on their length.
//!
//! **Invariant:** a committed record that the cut removes, or that a copied marker will abort, is either in the source
//! with the same checksum, or the plan [keeps](Plan::keeps) it.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::comparison::{BatchMatch, Fingerprint};
use ringmain_base::{LeaderEpoch, Offset, ProducerId};
use ringmain_cluster::controller::links::reversing::PartitionCut;
use ringmain_cluster::links::Seal;
use ringmain_cluster::links::reversal::{Cut, LoweredTier};
use ringmain_storage::BatchView;

const PAGE_BATCHES_MAX: usize = 2000;

/// A request for one [`Page`] of a leader's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    pub from: Offset,
    pub until: Offset,
    /// Asks for [`Page::tier`], and says whether its manifest is to be stored.
    pub lowers_tier: Option<bool>,
    /// Asks for [`Page::uncommitted_from`].
    pub finds_transactions: bool,
}

impl Query {
    /// Reads no batch.
    pub fn at(offset: Offset) -> Self {
        Self {
            from: offset,
            until: offset,
            lowers_tier: None,
            finds_transactions: false,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogFacts {
    pub leader_epoch: LeaderEpoch,
    pub start: Offset,
    /// The high watermark.
    pub end: Offset,
    /// No batch from here on is older than the last promotion.
    pub era_start: Offset,
    pub compacted_below: Offset,
    /// Compaction has dropped no tombstone or marker from here on.
    pub dropped_below: Offset,
    pub has_open_transaction: bool,
    pub is_fenced: bool,
    /// Whether the log is fenced, and its records can no longer change in this leader epoch.
    pub is_settled: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Page {
    pub facts: LogFacts,
    /// All batches with records that overlap the offsets from [`Query::from`] to `next`.
    pub batches: Vec<Fingerprint>,
    pub next: Offset,
    /// The first offset of the aborted and open transactions that span [`Query::from`].
    pub uncommitted_from: Option<Offset>,
    /// The tier without the objects that reach beyond [`Query::from`], if it has such objects.
    pub tier: Option<LoweredTier>,
}

impl Page {
    /// Adds the batches below `until`, from a read of the log.
    pub fn add(&mut self, mut bytes: &[u8], until: Offset) {
        while let Ok(batch) = BatchView::header(bytes)
            && self.batches.len() < PAGE_BATCHES_MAX
        {
            self.next = batch.last_offset().next().min(until);
            if batch.base_offset() >= until {
                return;
            }
            (self.batches).extend((batch.records_count() > 0).then(|| Fingerprint::of(&batch)));
            bytes = bytes.get(batch.len()..).unwrap_or_default();
        }
    }
}

/// The leaders of one partition in the two clusters.
pub trait Logs {
    type Error;

    /// Returns the old primary's page, and the source's. Only the old primary is asked about its tier.
    async fn read(&mut self, query: Query) -> Result<(Page, Page), Self::Error>;
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Terms {
    /// From the source's promotion. `None` if the source has never copied the partition.
    pub seal: Option<Seal>,
    pub is_compacted: bool,
    /// Whether the promotion is longer ago than `delete.retention.ms`.
    pub have_tombstones_expired: bool,
    /// Whether all records are kept and the log is copied anew, if it cannot go on in place or lacks old records.
    pub recopies: bool,
    /// Whether the plan is to be carried out, so that a lowered tier's manifest must be stored.
    pub is_final: bool,
}

/// Why a log cannot go on in place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unproved {
    #[error("it has records, and the link has never copied it")]
    NeverCopied,
    #[error("none of its batches is found in this cluster")]
    NoSharedBatch,
    #[error(
        "its compaction has used records from offset {0} on that are not found in this cluster, so it may have dropped values that are current here"
    )]
    Compacted(Offset),
    #[error("this cluster may have dropped tombstones from offset {0} on, which it would miss")]
    Tombstones(Offset),
    #[error("this cluster has deleted the ends of transactions that may be open at offset {0}")]
    Transactions(Offset),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The old primary's log, as it was when the comparison began.
    pub facts: LogFacts,
    pub change: PartitionCut,
    /// Whether the source has compacted records that the mirror has yet to copy.
    pub is_source_compacted: bool,
    /// How many of the source's oldest offsets the mirror will lack, because the old primary has deleted them.
    pub missing_offsets: u64,
    /// The end of the former copy.
    copied_end: Offset,
    /// Whether the mirror would skip deleted markers, and could not replace them with aborts.
    skips_markers: bool,
    kept_from: Offset,
    /// The first offsets of the transactions that end beyond the shared records. The source may abort them.
    open: BTreeMap<ProducerId, Offset>,
}

impl Plan {
    /// The offsets that have all records to keep.
    pub fn kept_range(&self) -> Range<Offset> {
        let firsts = self.open.values().copied();
        firsts.fold(self.kept_from, Offset::min)..self.facts.end
    }

    /// Whether a committed record must be kept before the cut.
    pub fn keeps(&self, offset: Offset, producer: ProducerId) -> bool {
        offset >= self.kept_from || self.open.get(&producer).is_some_and(|it| offset >= *it)
    }

    /// Whether the source may have had some of the records to keep, so that a replay would repeat them.
    pub fn may_keep_copied(&self) -> bool {
        self.kept_from < self.copied_end
    }

    /// The offset from which the mirror copies.
    pub fn resumes_at(&self) -> Offset {
        self.change.cut.map_or(self.facts.end, |it| it.end)
    }
}

pub async fn plan<L: Logs>(logs: &mut L, terms: Terms) -> Result<Result<Plan, Unproved>, L::Error> {
    let (ours, theirs) = logs.read(Query::at(Offset::ZERO)).await?;
    let (ours, theirs) = (ours.facts, theirs.facts);
    let sealed_at = terms.seal.map_or(Offset::ZERO, |it| it.end);
    let mut planner = Planner {
        logs,
        terms,
        ours,
        theirs,
        limit: sealed_at.min(ours.end).min(theirs.era_start),
    };
    let planned = planner.prove().await?;
    match terms.recopies && !planned.as_ref().is_ok_and(|it| it.missing_offsets == 0) {
        true => planner.copy_anew().await.map(Ok),
        false => Ok(planned),
    }
}

struct Planner<'a, L> {
    logs: &'a mut L,
    terms: Terms,
    ours: LogFacts,
    theirs: LogFacts,
    /// No record from here on is in both logs.
    limit: Offset,
}

impl<L: Logs> Planner<'_, L> {
    async fn prove(&mut self) -> Result<Result<Plan, Unproved>, L::Error> {
        let (ours, theirs, terms) = (self.ours, self.theirs, self.terms);
        if terms.seal.is_none() && ours.start < ours.end {
            return Ok(Err(Unproved::NeverCopied));
        }
        let mut plan = match self.find_last_shared().await? {
            (None, true) => return Ok(Err(Unproved::NoSharedBatch)),
            // No record is left that could be shared.
            (None, false) if ours.end > self.limit || terms.is_compacted => {
                return self.copy_anew().await.map(Ok);
            }
            (None, false) => self.in_place(),
            // Compaction has removed the last shared batches here.
            (Some(_), false) if terms.is_compacted => self.cut_at(self.limit).await?,
            (Some(end), _) => self.cut_at(end).await?,
        };
        let end = plan.resumes_at();
        if plan.skips_markers && !flaw!(DeletedMarkersIgnored) {
            return Ok(Err(Unproved::Transactions(end)));
        }
        if let Some(cut) = plan
            .change
            .cut
            .filter(|it| ours.compacted_below > it.stable_end)
        {
            return Ok(Err(Unproved::Compacted(cut.stable_end)));
        }
        plan.is_source_compacted = terms.is_compacted && theirs.compacted_below > end;
        if (plan.is_source_compacted && terms.have_tombstones_expired)
            || (terms.is_compacted && theirs.start.max(theirs.dropped_below) > end)
        {
            return Ok(Err(Unproved::Tombstones(end)));
        }
        plan.change.kept_below = Some(theirs.start).filter(|it| ours.start < end.min(*it));
        plan.missing_offsets = u64::try_from(ours.start.min(end).0 - theirs.start.0).unwrap_or(0);
        Ok(Ok(plan))
    }

    /// Returns the end of the last batch that both logs have, and whether ours has later batches below the limit.
    async fn find_last_shared(&mut self) -> Result<(Option<Offset>, bool), L::Error> {
        let (limit, seal) = (self.limit, self.terms.seal);
        let (mut until, mut width, mut has_later) = (limit, 1_i64, false);
        while until > self.ours.start && !(has_later && until <= self.theirs.start) {
            let from = until.plus(-width).max(self.ours.start);
            let (mut found, mut is_followed) = (None, false);
            self.walk(from..until, |ours, theirs| {
                let end = ours.last_offset.next();
                let is_sealed =
                    seal.is_some_and(|it| (it.end, it.last_crc) == (end, Some(ours.crc())));
                let is_same = theirs.is_some_and(|it| match ours.match_with(it) {
                    BatchMatch::Same => true,
                    // Equal offsets alone prove nothing.
                    BatchMatch::Compacted => {
                        ours.producer_id() != ProducerId::NONE || ours.has_time_of(it)
                    }
                    BatchMatch::Different => false,
                });
                is_followed = end > limit || !(is_sealed || is_same);
                found = if is_followed { found } else { Some(end) };
            })
            .await?;
            has_later |= is_followed;
            if found.is_some() {
                return Ok((found, has_later));
            }
            (until, width) = (from, width.saturating_mul(4));
        }
        Ok((None, has_later))
    }

    fn in_place(&self) -> Plan {
        Plan {
            facts: self.ours,
            change: PartitionCut {
                leader_epoch: self.ours.leader_epoch,
                cut: None,
                tier: None,
                kept_below: None,
            },
            is_source_compacted: false,
            missing_offsets: 0,
            copied_end: self.limit,
            skips_markers: false,
            kept_from: self.ours.end,
            open: BTreeMap::new(),
        }
    }

    async fn copy_anew(&mut self) -> Result<Plan, L::Error> {
        let mut plan = self.in_place();
        plan.kept_from = self.ours.start;
        plan.change.tier = self.lowered_tier(Offset::ZERO).await?;
        plan.change.cut = (self.ours.end > Offset::ZERO).then_some(Cut {
            end: Offset::ZERO,
            shared_end: self.limit,
            stable_end: Offset::ZERO,
            former_end: self.ours.end,
        });
        Ok(plan)
    }

    async fn cut_at(&mut self, shared_end: Offset) -> Result<Plan, L::Error> {
        let mut plan = self.in_place();
        if shared_end == self.ours.end {
            return Ok(plan);
        }
        plan.kept_from = shared_end;
        if !flaw!(OpenTransactionsNotKept) {
            plan.open = self.open_transactions(shared_end).await?;
        }
        let stable_end = plan.kept_range().start;
        plan.change.tier = self.lowered_tier(stable_end).await?;
        let end = (plan.change.tier).map_or(shared_end, |it| it.state.end.offset);
        let mut has_marker = false;
        // An object cannot be shortened, so its shared records are copied again. The source must still have them.
        self.walk(end.max(self.ours.start)..shared_end, |ours, theirs| {
            has_marker |= ours.attributes().is_control();
            if theirs != Some(ours) {
                plan.kept_from = plan.kept_from.min(ours.base_offset);
            }
        })
        .await?;
        // A mirror that skips deleted offsets aborts its open transactions in them. If they are too few for the markers,
        // it deletes all its records.
        let skipped = self.theirs.start.0 - end.0;
        let open = plan.open.values().filter(|it| **it < end).count() as i64;
        plan.skips_markers = self.ours.start < end && skipped > 0 && (has_marker || skipped < open);
        plan.kept_from = plan.kept_from.max(self.ours.start);
        plan.change.cut = Some(Cut {
            end,
            shared_end,
            stable_end,
            former_end: self.ours.end,
        });
        Ok(plan)
    }

    /// Our transactions that are open at `end`, from the first one on that the source has not committed.
    async fn open_transactions(
        &mut self,
        end: Offset,
    ) -> Result<BTreeMap<ProducerId, Offset>, L::Error> {
        let query = Query {
            finds_transactions: true,
            ..Query::at(end)
        };
        let (_, theirs) = self.logs.read(query).await?;
        let sealed = self.terms.seal.and_then(|it| it.aborted_from);
        let from = (sealed.into_iter().chain(theirs.uncommitted_from)).fold(end, Offset::min);
        let (start, mut open) = (self.ours.start, BTreeMap::new());
        self.walk(from.max(start)..end, |ours, _| {
            if ours.attributes().is_control() {
                open.remove(&ours.producer_id());
            } else if ours.attributes().is_transactional() {
                (open.entry(ours.producer_id())).or_insert(ours.base_offset.max(start));
            }
        })
        .await?;
        Ok(open)
    }

    async fn lowered_tier(&mut self, offset: Offset) -> Result<Option<LoweredTier>, L::Error> {
        let query = Query {
            lowers_tier: Some(self.terms.is_final),
            ..Query::at(offset)
        };
        Ok(self.logs.read(query).await?.0.tier)
    }

    /// Visits our batches in `range` in order, each with the source's batch that begins at the same offset.
    async fn walk(
        &mut self,
        range: Range<Offset>,
        mut visit: impl FnMut(&Fingerprint, Option<&Fingerprint>),
    ) -> Result<(), L::Error> {
        let (mut from, until) = (range.start, range.end);
        while from < until {
            let query = Query {
                until,
                ..Query::at(from)
            };
            let (ours, theirs) = self.logs.read(query).await?;
            from = ours.next.min(theirs.next).max(from.next());
            for batch in ours.batches.iter().filter(|it| it.base_offset < from) {
                let at =
                    (theirs.batches).binary_search_by_key(&batch.base_offset, |it| it.base_offset);
                visit(batch, at.ok().map(|at| &theirs.batches[at]));
            }
        }
        Ok(())
    }
}
