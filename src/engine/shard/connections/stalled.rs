//! Closes connections that have stopped reading, when other connections need the memory of their responses. The higher
//! the memory pressure, the shorter the timeout.

use std::rc::Rc;
use std::time::Duration;

use ringmain_base::compact::SortCompact;
use ringmain_base::log::info;

use super::{Connection, Connections};
use crate::net::Service;
use crate::shard::messages::ShardDisk;
use ringmain_base::limits::SEND_QUEUE_BYTES_MIN;
use ringmain_io::disk::Disk;
use ringmain_io::executor;

/// Applies while fetch responses are reduced for lack of memory. By default, clients time out a request before this.
const STALL_MAX_WHILE_OVER: Duration = Duration::from_secs(60);
const STALL_MAX_WHILE_REQUESTS_WAIT: Duration = Duration::from_secs(10);
/// The last resort against running out of memory in a flood of requests whose responses are far larger than the
/// requests, and can be neither reserved nor postponed. After `EXHAUSTED_TIME_MAX`, connections that read such
/// responses slowly are closed too.
const STALL_MAX_WHILE_EXHAUSTED: Duration = Duration::from_millis(500);
const EXHAUSTED_TIME_MAX: Duration = Duration::from_secs(5);

impl<S: Service<<ShardDisk as Disk>::File>> Connections<S> {
    /// Frees the memory of unsent replies when memory is short.
    pub(crate) async fn bound_unsent(self: Rc<Self>) {
        let unsent = Rc::clone(self.clients.unsent());
        loop {
            if let Some(exhausted_for) = unsent.exhausted_for() {
                self.close_largest(|it| {
                    let bytes = it.unsent.unreserved_bytes();
                    let is_due = exhausted_for > EXHAUSTED_TIME_MAX
                        || it.is_stalled(STALL_MAX_WHILE_EXHAUSTED);
                    (is_due && bytes > SEND_QUEUE_BYTES_MIN).then_some(bytes)
                });
            }
            let stall_max = match unsent.has_waiting_requests() {
                true => Some(STALL_MAX_WHILE_REQUESTS_WAIT),
                false => unsent.is_over().then_some(STALL_MAX_WHILE_OVER),
            };
            if let Some(stall_max) = stall_max {
                self.close_largest(|it| it.is_stalled(stall_max).then(|| it.unsent.held_bytes()));
            }
            let held_max = if unsent.is_full() {
                0
            } else {
                SEND_QUEUE_BYTES_MIN
            };
            for Connection { socket, unsent, .. } in self.open.borrow().values() {
                unsent.release_send_queue(|| socket.queued_bytes() == 0);
                // The responses may be queued behind a fetch that waits for as long as its client chooses.
                if stall_max.is_some() && unsent.held_bytes() > held_max {
                    unsent.interrupt_fetches();
                }
            }
            self.clients
                .metrics
                .set_unsent_response_bytes(unsent.held_bytes() as u64);
            executor::tick(Duration::from_millis(stall_max.map_or(1_000, |_| 250))).await;
        }
    }

    /// Frees up to a quarter of the memory. `freed_by` returns the bytes that closing a connection frees, or `None` if
    /// it must stay open.
    fn close_largest(&self, freed_by: impl Fn(&Connection) -> Option<usize>) {
        let mut open = self.open.borrow_mut();
        let holders = open
            .iter()
            .filter_map(|(id, it)| Some((freed_by(it)?, *id)));
        let mut holders: Vec<(usize, u64)> = holders.filter(|(bytes, _)| *bytes > 0).collect();
        holders.sort_compact();
        let mut missing_bytes = self.clients.unsent().full_bytes() / 4;
        while missing_bytes > 0
            && let Some((bytes, id)) = holders.pop()
            && let Some(connection) = open.remove(&id)
        {
            missing_bytes = missing_bytes.saturating_sub(bytes);
            connection.socket.shutdown();
            info!(peer = %connection.socket.peer(), "closing a connection that does not read its replies: they take too much memory");
        }
    }
}

impl Connection {
    fn is_stalled(&self, stall_max: Duration) -> bool {
        self.socket.stalled_for() > Some(stall_max)
    }
}
