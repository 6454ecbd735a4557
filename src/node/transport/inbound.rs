//! The controller listener.

use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::frame::{self, BODY_BYTES_MAX, FrameError};
use super::{IDLE_MAX, LogLimit, PEER_TIMEOUT, PeerEvent, configure};

/// Each peer needs one. Further ones are closed.
const CONNECTIONS_MAX: usize = 256;
/// Larger frames share one memory budget. Heartbeats and votes never wait for it.
const SMALL_FRAME_BYTES_MAX: u32 = 64 << 10;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Runs until it is dropped.
pub(in crate::node) async fn accept<M: DeserializeOwned + Send + 'static>(
    listener: TcpListener,
    events: mpsc::Sender<PeerEvent<M>>,
) {
    let budget = Arc::new(Semaphore::new(BODY_BYTES_MAX));
    let mut connections = JoinSet::new();
    let mut accept_log = LogLimit::default();
    let mut close_logs: HashMap<_, LogLimit> = HashMap::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, peer)) if connections.len() < CONNECTIONS_MAX => {
                    let received = receive(stream, Arc::clone(&budget), events.clone());
                    connections.spawn(async move { (peer, received.await) });
                }
                Ok((_, peer)) => {
                    if accept_log.allows() {
                        warn!(%peer, "the controller listener is at its limit of {CONNECTIONS_MAX} connections");
                    }
                }
                Err(error) => {
                    if accept_log.allows() {
                        warn!(%error, "the controller listener cannot accept connections");
                    }
                    sleep(ACCEPT_BACKOFF).await;
                }
            },
            Some(Ok((peer, Err(error)))) = connections.join_next() => {
                let is_ordinary = matches!(error, FrameError::Io(_));
                if !is_ordinary && close_logs.entry(discriminant(&error)).or_default().allows() {
                    warn!(%peer, "closed a connection to the controller listener: {error}");
                } else {
                    debug!(%peer, %error, "a connection to the controller listener ended");
                }
            }
        }
    }
}

async fn receive<M: DeserializeOwned>(
    stream: TcpStream,
    budget: Arc<Semaphore>,
    events: mpsc::Sender<PeerEvent<M>>,
) -> Result<Infallible, FrameError> {
    configure(&stream)?;
    let mut stream = BufReader::new(stream);
    let preamble = timeout(PEER_TIMEOUT, frame::read_preamble(&mut stream))
        .await
        .map_err(io::Error::from)?;
    // A Kafka client would take the preamble for the length of a huge response.
    if matches!(preamble, Ok(_) | Err(FrameError::Version(_))) {
        frame::write_preamble(&mut stream).await?;
    }
    let version = preamble?;
    debug!(version, "accepted a controller connection");
    loop {
        let next = async {
            let length = frame::read_length(&mut stream).await?;
            let _permit = match length > SMALL_FRAME_BYTES_MAX {
                true => budget.acquire_many(length).await.ok(),
                false => None,
            };
            let message = frame::read_message(&mut stream, length).await?;
            let sent = events.send(PeerEvent::Message(message)).await;
            sent.map_err(|_| FrameError::Io(io::Error::other("the node is stopping")))
        };
        timeout(2 * IDLE_MAX, next)
            .await
            .map_err(io::Error::from)??;
    }
}
