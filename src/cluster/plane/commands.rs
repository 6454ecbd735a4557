//! Admin commands of this node: decided on its own image, proposed one batch at a time, and decided again after a
//! conflict.

use std::collections::VecDeque;
use std::time::Duration;

use ringmain_base::log::warn;

use crate::control::{Batch, QUEUED_COMMANDS_MAX, Request};
use crate::controller::elect_leaders::{self, ElectionResult};
use crate::controller::{ControllerContext, ControllerError, ControllerErrorKind};
use crate::entries::MetadataEntry;
use crate::image::MetadataImage;
use crate::quorum::Outcome;
use crate::reports::SharedReports;
use ringmain_base::NodeId;

/// After this long without a batch being applied, all waiting commands get NOT_CONTROLLER, which clients retry.
const STALL_MAX: Duration = Duration::from_secs(5);
/// How long an unclean election waits for the running replicas to report their logs. Then it fails for their partitions.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Commands {
    /// Requests are removed when their batch is applied.
    queue: VecDeque<Request>,
    /// Elections that join the queue when the replicas have reported, each with the time of its arrival.
    postponed: Vec<(Request, Duration)>,
    /// The proposed batch and the number of its requests, which are at the front of the queue.
    in_flight: Option<(Batch, usize)>,
    /// The batch that waits until its image is published to the shards.
    applied: Option<Batch>,
    waiting_since: Option<Duration>,
    has_skipped_producer_ids: bool,
}

impl Commands {
    pub fn has_capacity(&self) -> bool {
        self.queue.len() + self.postponed.len() < QUEUED_COMMANDS_MAX
    }

    pub fn is_waiting(&self) -> bool {
        !self.queue.is_empty()
    }

    pub fn push(&mut self, request: Request) {
        self.queue.push_back(request);
    }

    pub fn postpone(&mut self, election: Request, now: Duration) {
        self.postponed.push((election, now));
    }

    pub fn has_postponed(&self) -> bool {
        !self.postponed.is_empty()
    }

    /// Queues the postponed elections that wait for no node any more, or have waited long enough.
    pub fn resume(&mut self, image: &MetadataImage, reports: &SharedReports, now: Duration) {
        let is_due = |(request, since): &mut (Request, Duration)| match request {
            Request::ElectLeaders {
                kind, partitions, ..
            } if now < *since + REPORT_WAIT_MAX => {
                let (_, results) =
                    elect_leaders::decide(image, *kind, partitions.as_ref(), reports);
                !(results.values()).any(|it| matches!(it, ElectionResult::AwaitsNode(_)))
            }
            _ => true,
        };
        let due = self.postponed.extract_if(.., is_due);
        self.queue.extend(due.map(|(request, _)| request));
    }

    pub fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Returns the entries to propose. An empty proposal acts as a barrier, because the responses are valid only if
    /// `image` is current.
    pub fn decide(
        &mut self,
        image: &MetadataImage,
        voters: Vec<NodeId>,
        reports: SharedReports,
        context: &mut ControllerContext,
    ) -> Option<&[MetadataEntry]> {
        if self.queue.is_empty() || self.in_flight.is_some() || self.applied.is_some() {
            return None;
        }
        let (batch, requests) = self.in_flight.insert((Batch::new(image), 0));
        (batch.voters, batch.reports) = (voters, reports);
        batch.must_skip_producer_ids = !self.has_skipped_producer_ids;
        while batch.has_capacity()
            && let Some(request) = self.queue.get(*requests)
        {
            batch.decide(request, context);
            *requests += 1;
        }
        Some(&batch.entries)
    }

    pub fn handle_outcome(&mut self, outcome: Outcome) {
        let Some((mut batch, requests)) = self.in_flight.take() else {
            return;
        };
        match outcome {
            Outcome::Applied => {
                batch.log_events();
                self.has_skipped_producer_ids = !batch.must_skip_producer_ids;
                self.applied = Some(batch);
            }
            // After an unknown outcome this does what the client's retry would do.
            Outcome::Conflict | Outcome::Unknown => return,
            Outcome::Refused(error) => {
                warn!(error = %error.escape_debug(), "a change of the metadata was refused");
                batch.refuse(&ControllerErrorKind::StorageError.with(error));
            }
        }
        self.queue.drain(..requests);
        self.waiting_since = None;
    }

    pub fn answer(&mut self, published: &MetadataImage) {
        if let Some(batch) = self
            .applied
            .take_if(|it| it.image.version() <= published.version())
        {
            batch.answer();
        }
    }

    /// Time spent waiting for this node's shards does not count.
    pub fn has_stalled(&mut self, now: Duration) -> bool {
        self.is_waiting()
            && self.applied.is_none()
            && now >= *self.waiting_since.get_or_insert(now) + STALL_MAX
    }

    /// A batch that was proposed may still take effect, as after a timeout.
    pub fn refuse_waiting(&mut self, error: &ControllerError) {
        let postponed = self.postponed.drain(..).map(|(request, _)| request);
        for request in self.queue.drain(..).chain(postponed) {
            request.refuse(error.clone());
        }
        (self.in_flight, self.waiting_since) = (None, None);
    }
}

#[cfg(test)]
mod tests;
