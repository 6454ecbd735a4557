//! This node's requests to the quorum's leader, repeated until they are answered or time out.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ControlPlane;
use crate::control::QUEUED_COMMANDS_MAX;
use crate::controller::{ControllerError, ControllerErrorKind};
use crate::quorum::{QuorumDescription, QuorumRequest, VOTER_CHECK_TIMEOUTS};
use crate::store::MetadataFiles;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout, in addition to the time that the leader needs to check the voters.
const WAIT_MAX: Duration = Duration::from_secs(5);

type Reply = flume::Sender<Result<QuorumDescription, ControllerError>>;

#[derive(Default)]
pub(super) struct QuorumCalls {
    waiting: BTreeMap<u64, Waiting>,
    count: u64,
}

struct Waiting {
    request: QuorumRequest,
    reply: Reply,
    next_attempt: Duration,
    deadline: Duration,
}

impl QuorumCalls {
    pub fn has_capacity(&self) -> bool {
        self.waiting.len() < QUEUED_COMMANDS_MAX
    }
}

impl<F: MetadataFiles> ControlPlane<F> {
    pub(super) fn begin_quorum_call(&mut self, request: QuorumRequest, reply: Reply) {
        let calls = &mut self.quorum_calls;
        calls.count += 1;
        // A response to an earlier process must not match any call.
        let id = self.settings.incarnation.0.wrapping_add(calls.count);
        let deadline =
            self.now + WAIT_MAX + VOTER_CHECK_TIMEOUTS * self.settings.cluster.election_timeout;
        calls.waiting.insert(
            id,
            Waiting {
                request,
                reply,
                next_attempt: self.now,
                deadline,
            },
        );
    }

    pub(super) fn poll_quorum_calls(&mut self) -> bool {
        let (now, has_lost_quorum) = (self.now, self.has_lost_quorum());
        let waiting = &mut self.quorum_calls.waiting;
        for (id, response) in self.quorum.take_responses() {
            if let Some(call) = waiting.remove(&id) {
                let _ = call.reply.try_send(
                    response.map_err(|reason| ControllerErrorKind::InvalidRequest.with(reason)),
                );
            }
        }
        for (_, call) in waiting.extract_if(.., |_, it| has_lost_quorum || now > it.deadline) {
            let reason = self
                .quorum
                .waiting_for()
                .unwrap_or_else(|| "it did not respond in time".to_owned());
            let message = format!("The controller is not available ({reason}).");
            let _ = call
                .reply
                .try_send(Err(ControllerErrorKind::NotController.with(message)));
        }
        let mut has_called = false;
        for (id, call) in waiting.iter_mut().filter(|(_, it)| now >= it.next_attempt) {
            call.next_attempt = now + RETRY_INTERVAL;
            self.quorum.call_leader(*id, call.request);
            has_called = true;
        }
        has_called
    }
}
