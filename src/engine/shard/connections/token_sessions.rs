//! Closes the connections whose delegation token has expired or was revoked. A session rejects its next request by
//! itself, but its client may be waiting for a long fetch and send no request.

use std::rc::Rc;
use std::time::Duration;

use ringmain_base::log::info;

use super::Connections;
use super::session::{File, Session};
use crate::net::Service;
use ringmain_io::executor;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl<S: Service<File>> Connections<S> {
    /// Any SCRAM session can switch to a token by re-authenticating.
    pub(super) fn watch_for_token(&self, id: u64, session: &Rc<Session<S>>) {
        if self.clients.security.token_authority().is_some() && session.can_have_token() {
            let mut sessions = self.sasl_sessions.borrow_mut();
            sessions.push((id, Rc::downgrade(session)));
        }
    }

    /// Runs only on a node with a secret for tokens.
    pub(in crate::shard) async fn close_ended_token_sessions(self: Rc<Self>) {
        loop {
            executor::tick(CHECK_INTERVAL).await;
            let open = self.open.borrow();
            self.sasl_sessions.borrow_mut().retain(|(id, session)| {
                let Some(session) = session.upgrade() else {
                    return false;
                };
                let has_ended = session.has_token_ended();
                if has_ended && let Some(connection) = open.get(id) {
                    info!(peer = %connection.socket.peer(), "closing a connection whose delegation token has expired or been revoked");
                    connection.socket.shutdown();
                }
                !has_ended
            });
        }
    }
}
