//! Ties the node's share sessions to the connections that opened them.

use std::rc::{Rc, Weak};

use crate::net::usage::ConnectionUsage;
use crate::partition::share::sessions::Session;
use crate::replica_manager::share::members::Release;
use crate::shard::core::Shard;
use ringmain_coordinator::Text;
use ringmain_io::executor;

/// Dropped with its connection, which closes the connection's share sessions.
struct Connection {
    id: u64,
    shard: Weak<Shard>,
}

impl Shard {
    /// The id of a connection that opens a share session.
    pub(crate) fn share_connection(&self, usage: &ConnectionUsage) -> u64 {
        let new = || {
            Box::new(Connection {
                id: self.shares().sessions().next_id(),
                shard: self.weak(),
            }) as _
        };
        let connection = usage
            .share_sessions
            .get_or_init(new)
            .downcast_ref::<Connection>();
        connection.map_or(0, |it| it.id)
    }

    /// Resolves when later calls find the session's records available.
    pub(crate) async fn release_share_session(&self, group: Text, session: &Session) {
        let release = Release(group, session.holder);
        drop(
            self.mailbox()
                .fan_out(release, session.partitions.to_vec())
                .await,
        );
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let Some(shard) = self.shard.upgrade() else {
            return;
        };
        let ended = shard.shares().sessions().disconnect(self.id);
        // Runs as a job, because the executor itself may be shutting down, in which case its locks disappear with it.
        let _ = shard
            .mailbox()
            .run_on(shard.id(), move |shard: &Rc<Shard>| {
                let shard = Rc::clone(shard);
                executor::spawn_local(async move {
                    for (group, session) in ended {
                        shard.release_share_session(group, &session).await;
                    }
                })
                .detach();
            });
    }
}
