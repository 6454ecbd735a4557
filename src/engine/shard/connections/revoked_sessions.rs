//! Closes the connections whose user was deleted, or whose delegation token has expired or was revoked. A session
//! rejects its next request by itself, but its client may be waiting for a long fetch and send no request.

use std::rc::{Rc, Weak};
use std::time::Duration;

use ringmain_base::log::info;

use super::Connections;
use super::session::{File, Session};
use crate::net::Service;
use ringmain_io::executor;

/// The same as that of the core's other periodic work, so that an idle core does not wake up more often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How many checks a session that may have deleted its own user survives, so that it gets the response. That is sent
/// only once all cores have applied the change. The session accepts no further request meanwhile.
const GRACE_CHECKS: u32 = 30;

/// A SCRAM session on this core.
pub(super) struct RevocableSession<S> {
    connection: u64,
    session: Weak<Session<S>>,
    grace_checks_left: u32,
}

impl<S: Service<File>> Connections<S> {
    pub(super) fn watch_for_revocation(&self, connection: u64, session: &Rc<Session<S>>) {
        if session.is_revocable() {
            self.sasl_sessions.borrow_mut().push(RevocableSession {
                connection,
                session: Rc::downgrade(session),
                grace_checks_left: GRACE_CHECKS,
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
                let Some(reason) = session.revocation() else {
                    return true;
                };
                if session.has_altered_users() && watched.grace_checks_left > 0 {
                    watched.grace_checks_left -= 1;
                    return true;
                }
                if let Some(connection) = open.get(&watched.connection) {
                    info!(peer = %connection.socket.peer(), reason, "closing a connection");
                    connection.socket.shutdown();
                }
                false
            });
        }
    }
}
