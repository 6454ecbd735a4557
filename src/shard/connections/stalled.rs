//! Closes connections that have stopped reading, when others need the memory of their responses. The more others are
//! held up, the sooner.

use std::rc::Rc;
use std::time::{Duration, Instant};

use tracing::info;

use super::{Connection, Connections};
use crate::base::limits::GATHERED_REPLY_BYTES_MAX;
use crate::io::disk::Disk;
use crate::io::executor;
use crate::net::Service;
use crate::shard::messages::ShardDisk;

/// While fetches get small responses. Clients give up on a request before this by default.
const STALL_MAX_WHILE_OVER: Duration = Duration::from_secs(60);
const STALL_MAX_WHILE_FETCHES_WAIT: Duration = Duration::from_secs(10);
/// While no request starts. Only memory without a reservation, such as that of Metadata responses, can fill a core.
const STALL_MAX_WHILE_FULL: Duration = Duration::from_millis(500);
/// Clients that read those slowly may not stop the core for longer.
const FULL_TIME_MAX: Duration = Duration::from_secs(5);

impl<S: Service<<ShardDisk as Disk>::File>> Connections<S> {
    /// Keeps unsent replies below what makes the core full.
    pub async fn bound_unsent(self: Rc<Self>) {
        let unsent = Rc::clone(self.shard.unsent());
        let mut had_room_at = Instant::now();
        loop {
            if unsent.is_full() {
                let is_overdue = had_room_at.elapsed() > FULL_TIME_MAX;
                self.close_largest(|it| {
                    let bytes = it.unsent.unreserved_bytes();
                    let is_large = bytes as u64 > GATHERED_REPLY_BYTES_MAX;
                    (is_overdue || (is_large && it.is_stalled(STALL_MAX_WHILE_FULL)))
                        .then_some(bytes)
                });
            } else {
                had_room_at = Instant::now();
            }
            let stall_max = match unsent.has_waiting_fetches() {
                true => Some(STALL_MAX_WHILE_FETCHES_WAIT),
                false => unsent.is_over().then_some(STALL_MAX_WHILE_OVER),
            };
            if let Some(stall_max) = stall_max {
                self.close_largest(|it| it.is_stalled(stall_max).then(|| it.unsent.held_bytes()));
            }
            for Connection { socket, unsent, .. } in self.open.borrow().values() {
                unsent.release_send_queue(|| socket.queued_bytes() == 0);
            }
            (self.shard.metrics()).set_unsent_response_bytes(unsent.held_bytes() as u64);
            executor::sleep(Duration::from_millis(stall_max.map_or(1_000, |_| 250))).await;
        }
    }

    /// Frees up to a quarter of the memory. `freed_by` says what closing a connection frees, if it may be closed.
    fn close_largest(&self, freed_by: impl Fn(&Connection) -> Option<usize>) {
        let mut open = self.open.borrow_mut();
        let holders = open
            .iter()
            .filter_map(|(id, it)| Some((freed_by(it)?, *id)));
        let mut holders: Vec<(usize, u64)> = holders.filter(|(bytes, _)| *bytes > 0).collect();
        holders.sort_unstable();
        let mut missing_bytes = self.shard.unsent().full_bytes() / 4;
        while missing_bytes > 0
            && let Some((bytes, id)) = holders.pop()
            && let Some(connection) = open.remove(&id)
        {
            missing_bytes = missing_bytes.saturating_sub(bytes);
            connection.socket.shutdown();
            info!(target: "ringmain::shard::connections", peer = %connection.socket.peer(), "closing a connection that does not read its replies: they take too much memory");
        }
    }
}

impl Connection {
    fn is_stalled(&self, stall_max: Duration) -> bool {
        // Large responses may also be queued behind a fetch that waits for as long as its client likes.
        let queued_for = || {
            let is_large = self.unsent.held_bytes() as u64 > GATHERED_REPLY_BYTES_MAX;
            (is_large && self.unsent.expects_reply()).then(|| self.socket.moved_at().elapsed())
        };
        self.socket.stalled_for().or_else(queued_for) > Some(stall_max)
    }
}
