//! Closes the connections whose user was deleted, or whose delegation token has expired or was revoked. A session
//! rejects its next request by itself, but its client may be waiting for a long fetch and send no request.

use std::rc::{Rc, Weak};
use std::time::Duration;

use ringmain_base::log::info;

use super::Connections;
use super::session::{File, Session};
use crate::net::Service;
use ringmain_io::executor;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A SCRAM session on this core.
pub(super) struct RevocableSession<S> {
    connection: u64,
    session: Weak<Session<S>>,
    /// The connection is closed one check later, so that a user that deletes itself gets the response.
    was_revoked: bool,
}

impl<S: Service<File>> Connections<S> {
    pub(super) fn watch_for_revocation(&self, connection: u64, session: &Rc<Session<S>>) {
        if session.is_revocable() {
            self.sasl_sessions.borrow_mut().push(RevocableSession {
                connection,
                session: Rc::downgrade(session),
                was_revoked: false,
            });
        }
    }

    /// Runs only on a node with a secured listener.
    pub(in crate::shard) async fn close_revoked_sessions(self: Rc<Self>) {
        loop {
            executor::tick(CHECK_INTERVAL).await;
            let open = self.open.borrow();
            self.sasl_sessions.borrow_mut().retain_mut(|watched| {
                let Some(session) = watched.session.upgrade() else {
                    return false;
                };
                let revocation = session.revocation();
                let was_revoked = std::mem::replace(&mut watched.was_revoked, revocation.is_some());
                let Some(reason) = revocation.filter(|_| was_revoked) else {
                    return true;
                };
                if let Some(connection) = open.get(&watched.connection) {
                    info!(peer = %connection.socket.peer(), reason, "closing a connection");
                    connection.socket.shutdown();
                }
                false
            });
        }
    }
}
