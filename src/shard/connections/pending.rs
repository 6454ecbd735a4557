//! Bounds the connections of one listener and core that have not yet shown who they are.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use crate::io::executor;
use crate::io::local::{Permit, Semaphore};
use crate::io::socket::Socket;

/// Further ones wait in the listener's backlog.
const PENDING_CONNECTIONS_MAX: usize = 512;
/// Further ones of the address are closed: in the backlog, they would keep other addresses waiting behind them.
const PENDING_PER_ADDRESS_MAX: usize = 384;
/// While others wait, the oldest is closed at this age. Closing younger ones would let no handshake of a storm finish.
const CROWDED_TIME_MAX: Duration = Duration::from_secs(3);

pub(super) struct Pending {
    permits: Semaphore,
    /// The oldest first.
    sockets: RefCell<BTreeMap<u64, (Instant, Rc<Socket>)>>,
    next_id: Cell<u64>,
}

/// Counts a connection as pending until it is dropped.
pub(super) struct PendingPermit {
    pending: Rc<Pending>,
    id: u64,
    _permit: Permit,
}

impl Pending {
    pub fn new() -> Rc<Self> {
        Rc::new(Self {
            permits: Semaphore::new(PENDING_CONNECTIONS_MAX),
            sockets: RefCell::default(),
            next_id: Cell::new(0),
        })
    }

    /// Whether the address may have another connection. At its limit, its oldest makes way if that is overdue.
    pub fn make_room_for(&self, address: IpAddr) -> bool {
        let mut sockets = self.sockets.borrow_mut();
        let own = sockets
            .iter()
            .filter(|(_, (_, socket))| socket.peer().ip() == address);
        match room(own.map(|(id, (since, _))| (*id, *since)), Instant::now()) {
            Room::Free => true,
            Room::Taken => false,
            Room::InsteadOf(id) => {
                if let Some((_, socket)) = sockets.remove(&id) {
                    socket.shutdown();
                }
                true
            }
        }
    }

    pub async fn enter(self: &Rc<Self>, socket: &Rc<Socket>) -> PendingPermit {
        let _permit = futures_lite::future::or(self.permits.acquire(1), self.close_oldest()).await;
        let id = self.next_id.replace(self.next_id.get() + 1);
        self.sockets
            .borrow_mut()
            .insert(id, (Instant::now(), Rc::clone(socket)));
        let pending = Rc::clone(self);
        PendingPermit {
            pending,
            id,
            _permit,
        }
    }

    async fn close_oldest(&self) -> Permit {
        const PAUSE: Duration = Duration::from_millis(50);
        loop {
            let is_overdue = |since: Instant| since.elapsed() >= CROWDED_TIME_MAX;
            if let Some(oldest) = self
                .sockets
                .borrow_mut()
                .first_entry()
                .filter(|it| is_overdue(it.get().0))
            {
                oldest.remove().1.shutdown();
            }
            executor::sleep(PAUSE).await;
        }
    }
}

impl Drop for PendingPermit {
    fn drop(&mut self) {
        self.pending.sockets.borrow_mut().remove(&self.id);
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Room {
    Free,
    InsteadOf(u64),
    Taken,
}

/// `own` has the pending connections of one address, the oldest first.
fn room(mut own: impl Iterator<Item = (u64, Instant)>, now: Instant) -> Room {
    let oldest = own.next();
    match oldest.filter(|_| 1 + own.count() >= PENDING_PER_ADDRESS_MAX) {
        None => Room::Free,
        Some((id, since)) if now.duration_since(since) >= CROWDED_TIME_MAX => Room::InsteadOf(id),
        Some(_) => Room::Taken,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_at_its_limit_can_only_replace_an_overdue_connection() {
        let start = Instant::now();
        let room = |count, age| room((7..).take(count).map(|id| (id, start)), start + age);
        assert_eq!(room(0, Duration::ZERO), Room::Free);
        assert_eq!(
            room(PENDING_PER_ADDRESS_MAX - 1, CROWDED_TIME_MAX),
            Room::Free
        );
        assert_eq!(room(PENDING_PER_ADDRESS_MAX, Duration::ZERO), Room::Taken);
        assert_eq!(
            room(PENDING_PER_ADDRESS_MAX, CROWDED_TIME_MAX),
            Room::InsteadOf(7)
        );
    }
}
