//! One connection: a task that reads and starts requests, and a task that sends their replies in
//! the same order.
//!
//! ```text
//!   socket -> FrameReader -> Service::start -> queue of outcomes -> reply -> socket
//!             (reader task)   in order          (writer task, in order)
//! ```

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::poll_once;
use kafka_protocol::messages::ApiKey;
use ringmain_base::log::debug;
use smallvec::SmallVec;

use super::frame_reader::{Frame, FrameError, FrameReader};
use super::reply::{self, Prefetch, Reply, SentBytes};
use super::transport::Transport;
use super::unsent::{ConnectionUnsent, ReplyCharge};
use ringmain_base::limits::{GATHERED_REPLY_BYTES_MAX, IN_FLIGHT_REQUESTS_MAX};
use ringmain_io::disk::DiskFile;
use ringmain_io::executor;
use ringmain_io::local::Notify;
use ringmain_io::socket::Socket;
use ringmain_io::splice::ReaderGuard;
use ringmain_observability::request_trace::now_ns;

/// The identity of a connection's peer.
#[derive(Debug, Clone)]
pub struct ConnectionContext {
    pub peer: SocketAddr,
    /// The principal that requests run as, such as `User:alice`; `User:ANONYMOUS` without authentication.
    pub principal: Rc<str>,
}

/// The result of handling a request.
#[derive(Debug)]
pub enum Outcome<S> {
    Reply(Reply<S>),
    /// The request has no response (Produce with acks=0).
    Nothing,
    /// The connection must be closed, for this reason.
    Close(String),
}

/// A started request, whose outcome is either ready or pending.
pub enum Started<S> {
    Done(Outcome<S>),
    Pending(Pin<Box<dyn Future<Output = Outcome<S>>>>),
    /// Like `Pending`, but the connection's next request starts only after this one completes. It may take minutes, so
    /// it is dropped soon after the peer closes its side.
    Alone(Pin<Box<dyn Future<Output = Outcome<S>>>>),
}

/// Handles requests. The futures run on the connection's executor.
#[allow(async_fn_in_trait)] // stays on one thread
pub trait Service<F: DiskFile>: 'static {
    /// Called in request order, one request at a time. Returns as soon as the next request may start, with the
    /// remaining work in [`Started::Pending`]. If a possibly large reply is built before the writer task polls for it,
    /// the service reports its size to `charge`.
    async fn start(
        &self,
        context: &ConnectionContext,
        frame: Frame,
        charge: &Rc<ReplyCharge>,
    ) -> Started<F::Shared>;
    /// Counts request bytes in the metrics.
    fn count_received(&self, bytes: u64);
    /// Counts response bytes in the metrics.
    fn count_sent(&self, bytes: SentBytes);

    /// Removes the service's state for a connection that moves to another core. `None` keeps the connection on this
    /// core.
    fn detach_connection(&self, _connection: &ConnectionUnsent) -> Option<ServiceState> {
        None
    }

    /// Installs the detached state on the new core. Returns false to refuse the connection, leaving `state` unchanged.
    fn attach_connection(&self, _connection: &ConnectionUnsent, _state: &mut ServiceState) -> bool {
        false
    }
}

/// A [`Service`]'s state for one connection, in transit between cores.
pub(crate) type ServiceState = Box<dyn Any + Send>;

/// The longest time for which a pausing connection starts no request while its responses drain.
const DRAIN_TIME_MAX: Duration = Duration::from_millis(500);

/// How long a half-closed connection waits for its responses: the clients' default `request.timeout.ms`. The peer may
/// still be reading or may be gone, and only sending a response would reveal which.
const HALF_CLOSED_WAIT_MAX: Duration = Duration::from_secs(30);
/// The half-close timeout for a request that runs [alone](Started::Alone), such as JoinGroup. Clients often die while
/// such a request waits.
const HALF_CLOSED_ALONE_WAIT_MAX: Duration = Duration::from_secs(10);

/// The connection yields to others after this many request and response bytes. A fast client's socket buffer holds
/// several milliseconds of work, which would otherwise delay other connections by that long.
const YIELD_INTERVAL_BYTES: usize = 512 << 10;

/// Serves a connection until either side closes it, and returns the reason.
pub(crate) async fn serve_frames<F: DiskFile, S: Service<F>>(
    mut reader: FrameReader,
    context: ConnectionContext,
    service: Rc<S>,
    unsent: Rc<ConnectionUnsent>,
) -> FrameError {
    let never = |_| None::<Infallible>;
    let Err(end) = serve_until_paused(&mut reader, &context, service, &unsent, never).await;
    end
}

/// Like [`serve_frames`], but also returns once `pause` has returned a value and all responses have been sent. The
/// connection is then between two requests, no task uses it, and it can be served again.
///
/// `pause` is called before a request, with the monotonic time of the last read. It is not called while a fetch is in
/// progress, because a fetch may be parked for long. Its value is dropped if the responses take longer than
/// [`DRAIN_TIME_MAX`] to drain.
pub(crate) async fn serve_until_paused<F: DiskFile, S: Service<F>, T>(
    reader: &mut FrameReader,
    context: &ConnectionContext,
    service: Rc<S>,
    unsent: &Rc<ConnectionUnsent>,
    mut pause: impl FnMut(Duration) -> Option<T>,
) -> Result<T, FrameError> {
    let socket = Rc::clone(reader.transport().socket());
    let outbound = Rc::new(Outbound::<F>::default());
    let writer = executor::spawn_local(write_replies(
        reader.transport().clone(),
        Rc::clone(&outbound),
        Rc::clone(&service),
        unsent.charge(),
    ));
    let mut bytes_since_yield = 0;
    let end = loop {
        if bytes_since_yield >= YIELD_INTERVAL_BYTES {
            bytes_since_yield = 0;
            executor::yield_to_ring().await;
        }
        // A disconnected peer never relieves the back-pressure, but the requests that it has sent must still be read.
        let ended = async || {
            socket.ended().await;
            Box::pin(outbound.linger(&socket, unsent, HALF_CLOSED_WAIT_MAX)).await;
        };
        futures_lite::future::or(outbound.wait_for_capacity(unsent), ended()).await;
        // A response may mute the connection during this wait. A muted connection must hold no shared memory.
        if let Err(end) = reader.wait_for_frame().await {
            break end;
        }
        if !unsent.expects_reply()
            && let Some(paused) = pause(Duration::from_nanos(reader.read_at_ns()))
            // Boxed, to keep the task's future small.
            && Box::pin(executor::timeout(DRAIN_TIME_MAX, outbound.drain())).await == Ok(true)
        {
            outbound.finish();
            writer.await;
            return Ok(paused);
        }
        let next = async {
            wait_until_unmuted(&socket, unsent).await?;
            // A large request waits unread, so it holds none of the request memory that producers need.
            if unsent.core().is_full()
                && let Some(api_key) = reader.peek_large_request().await?
                && api_key != ApiKey::Produce as i16
            {
                futures_lite::future::or(unsent.core().wait_while_full(), ended()).await;
                wait_until_unmuted(&socket, unsent).await?;
            }
            reader.next().await
        };
        let frame = match next.await {
            Ok(frame) => frame,
            Err(end) => break end,
        };
        bytes_since_yield += frame.bytes.len();
        service.count_received(frame.bytes.len() as u64 + 4);
        let charge = Rc::new(unsent.charge());
        charge.trace().received(reader.read_at_ns());
        let started = match service.start(context, frame, &charge).await {
            Started::Alone(outcome) => {
                let abandoned = async {
                    socket.ended().await;
                    Box::pin(outbound.linger(&socket, unsent, HALF_CLOSED_ALONE_WAIT_MAX)).await;
                    Outcome::Nothing
                };
                Started::Done(futures_lite::future::or(outcome, abandoned).await)
            }
            started => started,
        };
        if let Started::Done(outcome) = &started {
            charge.trace().ready();
            bytes_since_yield += memory_bytes(outcome);
        }
        outbound.push(Queued { started, charge });
    };
    if matches!(end, FrameError::Closed | FrameError::ClosedInFrame) {
        let drained = async {
            outbound.drain().await;
        };
        let abandoned = outbound.linger(&socket, unsent, HALF_CLOSED_WAIT_MAX);
        Box::pin(futures_lite::future::or(drained, abandoned)).await;
    }
    // Started requests keep running (which matters for acks=0), but their responses are discarded.
    outbound.finish();
    reader.transport().shutdown();
    writer.cancel().await;
    Err(end)
}

/// A half-close does not shorten the wait: requests sent before it are still served, and still subject to the client's
/// quota.
async fn wait_until_unmuted(socket: &Socket, unsent: &ConnectionUnsent) -> Result<(), FrameError> {
    const CHECK_INTERVAL: Duration = Duration::from_secs(1);
    while let Some(left) = unsent.muted_for() {
        if socket.is_shut_down() {
            return Err(FrameError::Closed);
        }
        executor::sleep(left.min(CHECK_INTERVAL)).await;
    }
    Ok(())
}

/// A started request and the memory charge of its reply.
struct Queued<S> {
    started: Started<S>,
    charge: Rc<ReplyCharge>,
}

/// Replies that are sent together, with their memory charges.
struct Batch<S> {
    reply: Reply<S>,
    charges: SmallVec<[Rc<ReplyCharge>; 8]>,
    /// If set, the reason to close the connection after sending.
    close: Option<String>,
}

/// The ordered queue of started requests, from the reader task to the writer task.
struct Outbound<F: DiskFile> {
    queue: RefCell<VecDeque<Queued<F::Shared>>>,
    /// The queue is empty, and the writer has sent all that it took.
    is_drained: Cell<bool>,
    finished: Cell<bool>,
    added: Notify,
    taken: Notify,
}

impl<F: DiskFile> Default for Outbound<F> {
    fn default() -> Self {
        Self {
            queue: RefCell::default(),
            is_drained: Cell::new(true),
            finished: Cell::new(false),
            added: Notify::new(),
            taken: Notify::new(),
        }
    }
}

impl<F: DiskFile> Outbound<F> {
    fn push(&self, queued: Queued<F::Shared>) {
        if self.finished.get() {
            return; // the writer has stopped
        }
        if let Started::Done(outcome) = &queued.started {
            settle(&queued.charge, outcome);
        }
        self.queue.borrow_mut().push_back(queued);
        self.is_drained.set(false);
        self.added.notify_all();
    }

    fn finish(&self) {
        self.finished.set(true);
        self.added.notify_all();
    }

    /// Handles a half-close: completes parked fetches now, and resolves when the peer is considered gone. Its later
    /// requests then get no responses.
    async fn linger(&self, socket: &Socket, unsent: &ConnectionUnsent, wait_max: Duration) {
        if !self.finished.get() {
            unsent.interrupt_fetches();
            let _ = executor::timeout(wait_max, socket.broken()).await;
            self.finish();
        }
    }

    async fn wait_for_capacity(&self, unsent: &ConnectionUnsent) {
        loop {
            let taken = self.taken.notified();
            if self.finished.get()
                || (self.queue.borrow().len() < IN_FLIGHT_REQUESTS_MAX && unsent.is_within_limit())
            {
                return;
            }
            futures_lite::future::or(taken, unsent.changed()).await;
        }
    }

    /// Resolves when all responses have been sent, or with false when the connection has ended.
    async fn drain(&self) -> bool {
        while !self.finished.get() && !self.is_drained.get() {
            self.taken.notified().await;
        }
        !self.finished.get()
    }

    /// Waits for the oldest request's outcome. Returns `None` if the connection has ended.
    async fn next(&self) -> Option<(Outcome<F::Shared>, Rc<ReplyCharge>)> {
        loop {
            let queued = self.queue.borrow_mut().pop_front();
            match queued {
                Some(Queued { started, charge }) => {
                    let outcome = match started {
                        Started::Done(outcome) => outcome,
                        Started::Pending(pending) | Started::Alone(pending) => pending.await,
                    };
                    settle(&charge, &outcome);
                    return Some((outcome, charge));
                }
                None if self.finished.get() => return None,
                None => self.added.notified().await,
            }
        }
    }

    /// Returns the oldest request's outcome if it is ready.
    async fn next_ready(&self) -> Option<(Outcome<F::Shared>, Rc<ReplyCharge>)> {
        let Queued { started, charge } = self.queue.borrow_mut().pop_front()?;
        let mut pending = match started {
            Started::Done(outcome) => return Some((outcome, charge)),
            Started::Pending(pending) | Started::Alone(pending) => pending,
        };
        match poll_once(&mut pending).await {
            Some(outcome) => {
                settle(&charge, &outcome);
                Some((outcome, charge))
            }
            None => {
                let started = Started::Pending(pending);
                let mut queue = self.queue.borrow_mut();
                queue.push_front(Queued { started, charge });
                None
            }
        }
    }

    /// Combines `first` and the ready outcomes that follow it into one reply.
    async fn gather(&self, first: (Outcome<F::Shared>, Rc<ReplyCharge>)) -> Batch<F::Shared> {
        let mut batch = Batch {
            reply: Reply::new(Vec::new()),
            charges: SmallVec::new(),
            close: None,
        };
        let mut gathered_bytes = 0;
        let mut next = Some(first);
        while let Some((outcome, charge)) = next {
            match outcome {
                Outcome::Reply(mut reply) => {
                    gathered_bytes += reply.len();
                    match batch.reply.pieces.is_empty() {
                        true => batch.reply = reply,
                        false => {
                            batch.reply.pieces.append(&mut reply.pieces);
                            batch.reply.checks.append(&mut reply.checks);
                            batch.reply.next.append(&mut reply.next);
                        }
                    }
                    let is_last = charge.is_last();
                    batch.charges.push(charge);
                    if is_last {
                        batch.close = Some("its last response has been sent".to_owned());
                        break;
                    }
                }
                Outcome::Nothing => charge.trace().finish(None),
                Outcome::Close(reason) => {
                    batch.close = Some(reason);
                    break;
                }
            }
            if gathered_bytes >= GATHERED_REPLY_BYTES_MAX {
                break;
            }
            next = self.next_ready().await;
        }
        batch
    }
}

fn settle<S>(charge: &ReplyCharge, outcome: &Outcome<S>) {
    charge.settle(memory_bytes(outcome));
}

fn memory_bytes<S>(outcome: &Outcome<S>) -> usize {
    match outcome {
        Outcome::Reply(reply) => reply.memory_bytes(),
        Outcome::Nothing | Outcome::Close(_) => 0,
    }
}

/// `reading` is charged for the buffers of file reads.
async fn write_replies<F: DiskFile, S: Service<F>>(
    transport: Transport,
    outbound: Rc<Outbound<F>>,
    service: Rc<S>,
    reading: ReplyCharge,
) {
    // Most connections never read from a file.
    let mut file_reads = None;
    while let Some(outcome) = outbound.next().await {
        // A flush makes many replies ready at once: one system call sends them.
        let batch = outbound.gather(outcome).await;
        if file_reads.is_none() && batch.reply.has_file_ranges() {
            let reader = ReaderGuard(transport.socket().peer());
            file_reads = Some(Box::new((Prefetch::<F>::new(&reading), reader)));
        }
        let prefetch = file_reads.as_ref().map(|it| &it.0);
        let sending = reply::send_to_client(&transport, batch.reply, &reading, prefetch);
        let failure = match sending.await {
            Ok(sent_bytes) => {
                service.count_sent(sent_bytes);
                let sent_ns = now_ns();
                for charge in &batch.charges {
                    charge.trace().finish(Some(sent_ns));
                }
                batch.close
            }
            Err(error) => Some(error.to_string()),
        };
        drop(batch.charges);
        outbound.is_drained.set(outbound.queue.borrow().is_empty());
        outbound.taken.notify_all();
        if let Some(reason) = failure {
            debug!(peer = %transport.socket().peer(), reason, "closing a connection");
            outbound.finish();
            transport.shutdown();
            return;
        }
    }
}
