//! A thread for the TLS handshakes of one tokio listener. Any client that reaches the port can trigger signature
//! operations, which must not delay the quorum's or the node's heartbeats.

use std::io;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// The thread ends when this is dropped.
pub struct HandshakeThread {
    runtime: Handle,
    _running: oneshot::Sender<()>,
}

impl HandshakeThread {
    pub fn spawn() -> io::Result<Self> {
        let (_running, stopped) = oneshot::channel();
        let (sender, started) = std::sync::mpsc::channel();
        // The runtime is built on the new thread, because it must not be dropped inside another runtime.
        let run = move || match Builder::new_current_thread().enable_time().build() {
            Ok(runtime) => {
                let _ = sender.send(Ok(runtime.handle().clone()));
                let _ = runtime.block_on(stopped);
            }
            Err(error) => drop(sender.send(Err(error))),
        };
        std::thread::Builder::new()
            .name("handshakes".to_owned())
            .spawn(run)?;
        let runtime = started.recv().map_err(io::Error::other)??;
        Ok(Self { runtime, _running })
    }

    /// The runtime has timers but no I/O driver: a socket stays with the runtime that accepted it.
    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }
}
