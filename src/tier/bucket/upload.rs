//! Uploads an object as a stream: with one request if it is small, and otherwise in parts.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;

use super::multipart::Multipart;
use super::{Bucket, Client, Outcome, unavailable};
use crate::store::{StoreError, Upload};
use ringmain_io::ring::across_threads;

/// S3 takes up to 10,000 parts, each of at least 5 MiB except the last. Some object stores need them all of one size.
pub(super) const PART_BYTES: usize = 8 << 20;
/// Per upload.
const PARTS_IN_FLIGHT_MAX: usize = 4;

pub struct BucketUpload {
    /// `None` ends the object.
    pieces: flume::Sender<Option<Bytes>>,
    outcome: Outcome<()>,
}

impl BucketUpload {
    pub(super) fn start(bucket: &Bucket, key: String) -> Self {
        let (pieces, received) = flume::bounded(1);
        let source = Source {
            client: bucket.client(),
            pieces: received,
            rest: Bytes::new(),
        };
        let outcome = bucket.spawn(source.upload(key));
        Self { pieces, outcome }
    }
}

impl Upload for BucketUpload {
    async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        match across_threads(self.pieces.send_async(Some(bytes))).await {
            Ok(()) => Ok(()),
            Err(_) => self.outcome.wait().await,
        }
    }

    async fn finish(self) -> Result<(), StoreError> {
        // If the receiver is gone, the outcome has the reason.
        let _ = across_threads(self.pieces.send_async(None)).await;
        self.outcome.wait().await
    }
}

struct Source {
    client: Arc<Client>,
    pieces: flume::Receiver<Option<Bytes>>,
    /// The remainder of the last piece, for the next part.
    rest: Bytes,
}

struct Part {
    pieces: Vec<Bytes>,
    bytes: usize,
    memory: OwnedSemaphorePermit,
}

impl Source {
    async fn upload(mut self, key: String) -> Result<(), StoreError> {
        let client = Arc::clone(&self.client);
        let first = self.next_part().await?;
        if first.bytes < PART_BYTES {
            let _memory = first.memory;
            return client.put(&key, first.pieces).await;
        }
        let mut upload = Multipart::begin(client, &key).await?;
        let result = self.upload_parts(&mut upload, first).await;
        if result.is_err() {
            upload.abort().await;
        }
        result
    }

    async fn upload_parts(
        &mut self,
        upload: &mut Multipart,
        mut part: Part,
    ) -> Result<(), StoreError> {
        let (mut in_flight, mut receipts) = (JoinSet::new(), BTreeMap::new());
        while part.bytes > 0 {
            let (client, bytes, memory) = (Arc::clone(&self.client), part.bytes, part.memory);
            let sent = upload.put_part(part.pieces.into_iter().collect());
            in_flight.spawn(async move {
                let _memory = memory;
                sent.await.inspect(|_| client.metrics.count_uploaded(bytes))
            });
            while in_flight.len() >= PARTS_IN_FLIGHT_MAX
                && let Some(result) = in_flight.join_next().await
            {
                let (index, id) = result.map_err(unavailable)??;
                receipts.insert(index, id);
            }
            if bytes < PART_BYTES {
                break;
            }
            part = self.next_part().await?;
        }
        while let Some(result) = in_flight.join_next().await {
            let (index, id) = result.map_err(unavailable)??;
            receipts.insert(index, id);
        }
        upload.complete(receipts).await
    }

    /// Only the last part is shorter than [`PART_BYTES`].
    async fn next_part(&mut self) -> Result<Part, StoreError> {
        let memory = Arc::clone(&self.client.parts).acquire_owned().await;
        let mut part = Part {
            pieces: Vec::new(),
            bytes: 0,
            memory: memory.map_err(unavailable)?,
        };
        while part.bytes < PART_BYTES {
            if self.rest.is_empty() {
                let received = self.pieces.recv_async().await;
                let Some(piece) = received.map_err(|_| unavailable("the upload was given up"))?
                else {
                    break;
                };
                self.client.copy_rate.admit(piece.len() as u64).await;
                self.rest = piece;
            }
            let len = self.rest.len().min(PART_BYTES - part.bytes);
            part.pieces.push(self.rest.split_to(len));
            part.bytes += len;
        }
        Ok(part)
    }
}
