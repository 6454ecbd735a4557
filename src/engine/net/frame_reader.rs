//! Splits a stream into frames: a four-byte big-endian length that excludes itself, then that many bytes (Kafka
//! protocol, "common request and response structure").

use std::io;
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
use ringmain_io::socket::SocketHandle;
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

/// A raw request without its length prefix, and its permits from the network-in budget, which are released when the
/// frame is dropped.
#[derive(Debug)]
pub struct Frame {
    pub bytes: BytesMut,
    pub permits: Vec<Permit>,
}

/// The memory for the large requests of a core.
#[derive(Debug, Clone)]
pub struct RequestBudget {
    bytes: Semaphore,
    /// Lets one waiting request exceed the budget and be read in full. Otherwise partly read requests could use up the
    /// budget and deadlock.
    overdraft: Semaphore,
    node: RequestQuotas,
}

impl RequestBudget {
    pub fn new(bytes: usize) -> Self {
        Self {
            bytes: Semaphore::new(bytes),
            overdraft: Semaphore::new(1),
            node: RequestQuotas::default(),
        }
    }

    /// Returns a handle to the same budget that also applies the node's quotas.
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

    /// Resizes the budget for all clones. Requests keep what they hold, even above the new size.
    pub fn resize(&self, bytes: usize) {
        self.bytes.set_capacity(bytes);
    }

    /// Whether requests wait for memory.
    pub(crate) fn is_short(&self) -> bool {
        self.bytes.waiters() > 0 || self.node.is_out_of_bytes()
    }
}

/// The reading half of a connection.
pub struct FrameReader {
    transport: Transport,
    buffer: BytesMut,
    read_bytes: usize,
    /// Whether the last read was small. One small read after a full one is only the rest of the same requests.
    was_small: bool,
    read_at_ns: u64,
    frame_bytes_max: usize,
    budget: RequestBudget,
}

/// A reader in transit to another core, with its buffered bytes.
pub(crate) struct DetachedReader {
    transport: Detached,
    buffer: BytesMut,
    read_at_ns: u64,
}

impl DetachedReader {
    /// For a planted flaw.
    pub(crate) fn drop_read_ahead(&mut self) {
        self.buffer.clear();
    }

    /// See [`Detached::attach`].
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

    /// The time at which the last frame's last byte was read. Frames that arrived together share one timestamp.
    pub(crate) fn read_at_ns(&self) -> u64 {
        self.read_at_ns
    }

    pub(crate) fn set_limits(&mut self, frame_bytes_max: usize, budget: RequestBudget) {
        (self.frame_bytes_max, self.budget) = (frame_bytes_max, budget);
    }

    /// See [`Transport::detach_as`]. Must be called between two frames.
    pub(crate) fn detach(self, handle: SocketHandle) -> io::Result<DetachedReader> {
        Ok(DetachedReader {
            transport: self.transport.detach_as(handle)?,
            buffer: self.buffer,
            read_at_ns: self.read_at_ns,
        })
    }

    /// Reads the next complete frame.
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

    /// Returns the API key of the next frame if that frame is large, without consuming it.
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

    /// Reads once into the shared buffer, and adapts the read size to the connection's traffic.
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

    /// Reads directly into a buffer of the frame's size, charging the budget as bytes arrive.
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
        // This allocation commits no memory: pages are touched only as bytes arrive, and those bytes are charged.
        let mut bytes = BytesMut::with_capacity(len);
        let buffered = self.buffer.len().min(len);
        bytes.extend_from_slice(&self.buffer[..buffered]);
        self.buffer.advance(buffered);
        while bytes.len() < len {
            let left = charge.cover(bytes.len() + 1).await? - bytes.len();
            // Waking the reader only once per step (`SO_RCVLOWAT`) saves system calls. A higher mark gains nothing.
            self.transport.set_low_water(left.min(FRAME_CHARGE_BYTES));
            if self.transport.read_into(&mut bytes, left).await? == 0 {
                return Err(FrameError::ClosedInFrame);
            }
        }
        self.transport.set_low_water(1);
        // A large frame is usually followed by another. Bytes read along with the length have to be copied, so keep
        // that read small.
        self.read_bytes = SOCKET_READ_BYTES_MIN;
        self.read_at_ns = now_ns();
        let permits = charge.permits;
        Ok((Frame { bytes, permits }, charge.node))
    }
}

/// The part of the budget that a large frame has acquired so far.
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
            // The step doubles, so that a large frame needs few steps.
            let step = self
                .covered
                .max(FRAME_CHARGE_BYTES)
                .min(self.len - self.covered);
            let (permit, covered) = match self.budget.bytes.try_acquire(step) {
                Some(permit) => (permit, self.covered + step),
                // The requests that hold the core's budget may be waiting for this request's overdraft.
                None if self.node.has_overdraft => {
                    self.covered = self.len;
                    break;
                }
                None => self.wait_for(step).await?,
            };
            self.permits.push(permit);
            if self.budget.node.limits_bytes() {
                // As in `wait_for`: this wait is caused by the broker, not by the peer.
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

    /// Waits for budget for the next `step` bytes, or for permission to exceed it with the rest of the frame.
    async fn wait_for(&self, step: usize) -> Result<(Permit, usize), FrameError> {
        // The socket's bytes now wait for the broker, not for more data from the peer.
        self.transport.set_low_water(1);
        let some = async { (self.budget.bytes.acquire(step).await, self.covered + step) };
        let all = async { (self.budget.overdraft.acquire(1).await, self.len) };
        let wait = Duration::from_millis(FRAME_BUDGET_WAIT_MS_MAX);
        executor::timeout(wait, or(some, all))
            .await
            .map_err(|_| FrameError::NoMemory { bytes: self.len })
    }
}
