//! Bounds the connections of one listener and core that have not yet shown who they are.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use crate::io::executor;
use crate::io::local::{Permit, Semaphore};
use crate::io::socket::Socket;

/// Further ones wait in the listener's backlog.
const PENDING_CONNECTIONS_MAX: usize = 512;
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
