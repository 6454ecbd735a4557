//! The partitions that a connection has to process. Replicas on any core add themselves through a [`Waker`], so an
//! append costs the same however many idle partitions share the connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use crate::shard::messages::PartitionKey;
use ringmain_io::ring::across_threads;

/// Holds each waker at most once.
pub(super) struct KeyQueue {
    sender: flume::Sender<Arc<Entry>>,
    receiver: flume::Receiver<Arc<Entry>>,
}

struct Entry {
    key: PartitionKey,
    is_queued: AtomicBool,
    queue: flume::Sender<Arc<Entry>>,
}

impl Wake for Entry {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            // The connection may have ended.
            let _ = self.queue.send(Arc::clone(&self));
        }
    }
}

impl KeyQueue {
    pub fn new() -> Self {
        let (sender, receiver) = flume::unbounded();
        Self { sender, receiver }
    }

    pub fn waker(&self, key: PartitionKey) -> Waker {
        Waker::from(Arc::new(Entry {
            key,
            is_queued: AtomicBool::new(false),
            queue: self.sender.clone(),
        }))
    }

    /// Returns the oldest keys, at least one. Cancel-safe.
    pub async fn next(&self, count_max: usize) -> Vec<PartitionKey> {
        let first = across_threads(self.receiver.recv_async()).await;
        let entries = first
            .into_iter()
            .chain(self.receiver.try_iter())
            .take(count_max);
        entries
            .map(|entry| {
                entry.is_queued.store(false, Ordering::Release);
                entry.key
            })
            .collect()
    }
}

impl Drop for KeyQueue {
    fn drop(&mut self) {
        // Queued entries would keep the channel alive.
        self.receiver.drain().for_each(drop);
    }
}
