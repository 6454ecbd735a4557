//! Cuts a stream into frames: four bytes of length (big-endian, not counting themselves), then
//! that many bytes (Kafka protocol, "common request and response structure").

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures_lite::future::or;

use super::request_quotas::{ByteCharge, RequestQuotas};
use super::transport::{Detached, Transport};
use ringmain_base::limits::{
    FRAME_BUDGET_WAIT_MS_MAX, FRAME_CHARGE_BYTES, SMALL_FRAME_BYTES_MAX, SOCKET_READ_BYTES_MAX,
    SOCKET_READ_BYTES_MIN,
};
use ringmain_io::executor;
use ringmain_io::local::{Permit, Semaphore};
use ringmain_observability::request_trace::now_ns;

/// Why no further frame can be read. The connection is closed in every case.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    #[error("the peer closed the connection")]
    Closed,
    #[error("the peer closed the connection in the middle of a request")]
    ClosedInFrame,
    #[error(
        "a request announces {announced} bytes, but 0 to {max} are allowed \
         (socket.request.max.bytes); is the client speaking Kafka's protocol without TLS?"
    )]
    Length { announced: i32, max: usize },
    #[error(
        "no network memory came free for a request of {bytes} bytes within {FRAME_BUDGET_WAIT_MS_MAX} ms; \
         send less at a time or raise ringmain.network.in.bytes (and queued.max.request.bytes, if set)"
    )]
    NoMemory { bytes: usize },
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A request as it came, without its length prefix, and its share of the network-in budget, which
/// is given back when the frame is dropped.
#[derive(Debug)]
pub struct Frame {
    pub bytes: BytesMut,
    pub permits: Vec<Permit>,
}

/// The memory for the large requests of a core.
#[derive(Debug, Clone)]
pub struct RequestBudget {
    bytes: Semaphore,
    /// One request that waits may come whole. Else those that have come in part could take all there is, and wait for
    /// each other.
    beyond: Semaphore,
    node: RequestQuotas,
}

impl RequestBudget {
    pub fn new(bytes: usize) -> Self {
        Self {
            bytes: Semaphore::new(bytes),
            beyond: Semaphore::new(1),
            node: RequestQuotas::default(),
        }
    }

    /// The same budget, also subject to the node's quotas.
    pub(crate) fn within(&self, node: RequestQuotas) -> Self {
        Self {
            node,
            ..self.clone()
        }
    }

    pub(crate) fn capacity_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.bytes.held()
    }

    /// For all clones. Requests that hold more than the new size keep it.
    pub fn resize(&self, bytes: usize) {
        self.bytes.set_capacity(bytes);
    }

    /// Whether requests wait for memory.
    pub fn is_short(&self) -> bool {
        self.bytes.waiters() > 0 || self.node.is_out_of_bytes()
    }
}

/// The reading half of a connection.
pub struct FrameReader {
    transport: Transport,
    buffer: BytesMut,
    read_bytes: usize,
    /// The last read brought little. After a full one that is the rest of the same requests.
    was_small: bool,
    read_at_ns: u64,
    frame_bytes_max: usize,
    budget: RequestBudget,
}

/// A reader on its way to another core, with the bytes that it has read ahead.
pub(crate) struct DetachedReader {
    transport: Detached,
    buffer: BytesMut,
    read_at_ns: u64,
}

impl DetachedReader {
    /// As [`Detached::attach`].
    pub fn attach(self, frame_bytes_max: usize, budget: RequestBudget) -> io::Result<FrameReader> {
        Ok(FrameReader {
            buffer: self.buffer,
            read_at_ns: self.read_at_ns,
            ..FrameReader::over(self.transport.attach()?, frame_bytes_max, budget)
        })
    }
}

impl FrameReader {
    pub(crate) fn over(
        transport: Transport,
        frame_bytes_max: usize,
        budget: RequestBudget,
    ) -> Self {
        Self {
            transport,
            buffer: BytesMut::new(),
            read_bytes: SOCKET_READ_BYTES_MIN,
            was_small: false,
            read_at_ns: 0,
            frame_bytes_max,
            budget,
        }
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.transport
    }

    /// When the last frame's last byte was read. Frames that came together share one clock reading.
    pub(crate) fn read_at_ns(&self) -> u64 {
        self.read_at_ns
    }

    pub fn set_limits(&mut self, frame_bytes_max: usize, budget: RequestBudget) {
        (self.frame_bytes_max, self.budget) = (frame_bytes_max, budget);
    }

    /// As [`Transport::detach_as`]. Only between two frames.
    pub(crate) fn detach(self, descriptor: OwnedFd) -> io::Result<DetachedReader> {
        Ok(DetachedReader {
            transport: self.transport.detach_as(descriptor)?,
            buffer: self.buffer,
            read_at_ns: self.read_at_ns,
        })
    }

    /// The next frame, whole.
    pub async fn next(&mut self) -> Result<Frame, FrameError> {
        let len = self.read_length().await?;
        let (mut frame, charge) = if len <= SMALL_FRAME_BYTES_MAX {
            (self.read_small(len).await?, ByteCharge::default())
        } else {
            self.read_large(len).await?
        };
        self.budget.node.admit(&mut frame, charge).await;
        Ok(frame)
    }

    /// Waits until a frame has begun. None of it is charged to a budget yet.
    pub(super) async fn wait_for_frame(&mut self) -> Result<(), FrameError> {
        if self.buffer.is_empty() && self.transport.is_encrypted() {
            // TLS has buffers of its own, and needs this one only when there is plaintext.
            self.buffer = BytesMut::new();
        }
        while self.buffer.len() < 4 {
            let started = !self.buffer.is_empty();
            match self.fill().await? {
                0 if started => return Err(FrameError::ClosedInFrame),
                0 => return Err(FrameError::Closed),
                _ => {}
            }
        }
        Ok(())
    }

    /// The API key of the frame that has begun, if that is a large one. The frame stays unread.
    pub(super) async fn peek_large_request(&mut self) -> Result<Option<i16>, FrameError> {
        self.wait_for_frame().await?;
        let len = usize::try_from((&self.buffer[..]).get_i32()).unwrap_or(0);
        if len <= SMALL_FRAME_BYTES_MAX || len > self.frame_bytes_max {
            return Ok(None);
        }
        while self.buffer.len() < 6 {
            if self.fill().await? == 0 {
                return Err(FrameError::ClosedInFrame);
            }
        }
        Ok(Some((&self.buffer[4..]).get_i16()))
    }

    async fn read_length(&mut self) -> Result<usize, FrameError> {
        self.wait_for_frame().await?;
        let announced = self.buffer.get_i32();
        match usize::try_from(announced) {
            Ok(len) if len <= self.frame_bytes_max => Ok(len),
            _ => Err(FrameError::Length {
                announced,
                max: self.frame_bytes_max,
            }),
        }
    }

    async fn read_small(&mut self, len: usize) -> Result<Frame, FrameError> {
        while self.buffer.len() < len {
            if self.fill().await? == 0 {
                return Err(FrameError::ClosedInFrame);
            }
        }
        Ok(Frame {
            bytes: self.buffer.split_to(len),
            permits: Vec::new(),
        })
    }

    /// One read into the shared buffer; its size follows what the connection sends.
    async fn fill(&mut self) -> io::Result<usize> {
        let count = self
            .transport
            .read_into(&mut self.buffer, self.read_bytes)
            .await?;
        self.read_at_ns = now_ns();
        let is_small = count < self.read_bytes / 4;
        if count == self.read_bytes {
            self.read_bytes = (self.read_bytes * 2).min(SOCKET_READ_BYTES_MAX);
        } else if is_small && self.was_small {
            self.read_bytes = (self.read_bytes / 2).max(SOCKET_READ_BYTES_MIN);
        }
        self.was_small = is_small;
        Ok(count)
    }

    /// Reads straight into a buffer of the frame's size, charging the budget as bytes come.
    async fn read_large(&mut self, len: usize) -> Result<(Frame, ByteCharge), FrameError> {
        let mut charge = FrameCharge {
            budget: &self.budget,
            transport: &self.transport,
            permits: Vec::new(),
            node: ByteCharge::default(),
            covered: 0,
            len,
        };
        charge.cover(self.buffer.len().min(len)).await?;
        // Reserving all at once is no promise of memory: pages are touched as bytes arrive, and
        // those were charged.
        let mut bytes = BytesMut::with_capacity(len);
        let buffered = self.buffer.len().min(len);
        bytes.extend_from_slice(&self.buffer[..buffered]);
        self.buffer.advance(buffered);
        while bytes.len() < len {
            let left = charge.cover(bytes.len() + 1).await? - bytes.len();
            self.transport.set_low_water(left.min(FRAME_CHARGE_BYTES));
            if self.transport.read_into(&mut bytes, left).await? == 0 {
                return Err(FrameError::ClosedInFrame);
            }
        }
        self.transport.set_low_water(1);
        // After a large frame comes another, mostly: its start is copied, so little of it should be
        // read along with its length.
        self.read_bytes = SOCKET_READ_BYTES_MIN;
        self.read_at_ns = now_ns();
        let permits = charge.permits;
        Ok((Frame { bytes, permits }, charge.node))
    }
}

/// A large frame's growing share of the budget.
struct FrameCharge<'a> {
    budget: &'a RequestBudget,
    transport: &'a Transport,
    permits: Vec<Permit>,
    node: ByteCharge,
    covered: usize,
    len: usize,
}

impl FrameCharge<'_> {
    /// Waits until at least `bytes` of the frame are charged; returns how many are.
    async fn cover(&mut self, bytes: usize) -> Result<usize, FrameError> {
        while self.covered < bytes {
            // Steps double, so that a large frame costs few of them.
            let step = self
                .covered
                .max(FRAME_CHARGE_BYTES)
                .min(self.len - self.covered);
            let (permit, covered) = match self.budget.bytes.try_acquire(step) {
                Some(permit) => (permit, self.covered + step),
                // Those that hold the core's budget may be waiting for this request's overdraft.
                None if self.node.has_overdraft => {
                    self.covered = self.len;
                    break;
                }
                None => self.wait_for(step).await?,
            };
            self.permits.push(permit);
            if self.budget.node.limits_bytes() {
                // As in `wait_for`: the peer is not to blame for this wait.
                self.transport.set_low_water(1);
                let charged = self
                    .budget
                    .node
                    .charge(&mut self.node, covered - self.covered);
                charged
                    .await
                    .map_err(|_| FrameError::NoMemory { bytes: self.len })?;
            }
            self.covered = covered;
        }
        Ok(self.covered)
    }

    /// Waits for the next `step` bytes, or for all that is left.
    async fn wait_for(&self, step: usize) -> Result<(Permit, usize), FrameError> {
        // What the socket has waits for us now, not for the peer.
        self.transport.set_low_water(1);
        let some = async { (self.budget.bytes.acquire(step).await, self.covered + step) };
        let all = async { (self.budget.beyond.acquire(1).await, self.len) };
        let wait = Duration::from_millis(FRAME_BUDGET_WAIT_MS_MAX);
        executor::timeout(wait, or(some, all))
            .await
            .map_err(|_| FrameError::NoMemory { bytes: self.len })
    }
}
