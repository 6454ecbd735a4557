//! Simulated TCP: ordered byte streams with bounded buffers, partial transfers, half-closes and resets. The test decides
//! through [`Links`] what each transfer suffers.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::rc::{Rc, Weak};
use std::sync::{self, Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, BytesMut};

use super::Simulation;
use super::executor::{Process, TASK_PEER};
use ringmain_base::sync::lock;

/// How often a segment is sent again over a link that does not deliver it.
const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(20);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// How long the kernel retransmits for a socket that is closed.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(10);
/// The capacities of the two socket buffers of one direction together. A connection gets one of them.
const CAPACITIES: [usize; 4] = [2 << 10, 16 << 10, 1 << 20, 1 << 20];
/// How often a write takes only some of its bytes.
const PARTIAL_WRITE_PERCENT: u64 = 10;

/// One direction of the connections that one host has opened to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    pub from: IpAddr,
    pub to: IpAddr,
    /// Whether `from` has opened them.
    pub is_from_dialer: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    Open,
    /// Delivers later, and no timeout of the kernel expires.
    Held,
    Cut,
}

/// What happens to the bytes of one write.
#[derive(Debug, Clone, Copy)]
pub enum Transfer {
    Delayed(Duration),
    /// The sender's end is reset. The bytes, and all others on their way, still arrive after the delay, if there is one.
    Reset(Option<Duration>),
}

pub trait Links {
    fn state(&self, link: Link) -> LinkState;
    fn transfer(&self, link: Link) -> Transfer;
}

#[derive(Default)]
pub(super) struct Network {
    links: RefCell<Option<Weak<dyn Links>>>,
    listeners: RefCell<Vec<(SocketAddr, sync::Weak<Mutex<AcceptQueue>>)>>,
    connections: RefCell<Vec<sync::Weak<Mutex<Connection>>>>,
    last_port: Cell<u16>,
}

impl Network {
    pub fn clear(&self) {
        self.listeners.take();
        self.connections.take();
    }

    fn links(&self) -> Option<Rc<dyn Links>> {
        self.links.borrow().as_ref()?.upgrade()
    }

    fn state(&self, link: Link) -> LinkState {
        self.links().map_or(LinkState::Open, |it| it.state(link))
    }

    fn transfer(&self, link: Link) -> Transfer {
        let perfect = Transfer::Delayed(Duration::ZERO);
        self.links().map_or(perfect, |it| it.transfer(link))
    }

    fn connections(&self) -> Vec<Shared> {
        let all = &mut *self.connections.borrow_mut();
        all.retain(|it| it.strong_count() > 0);
        all.iter().filter_map(sync::Weak::upgrade).collect()
    }
}

impl Simulation {
    /// Without this, all transfers are immediate.
    pub fn set_links(&self, links: Weak<dyn Links>) {
        self.network.links.replace(Some(links));
    }

    /// Resets both ends of the link's connections, and drops what is on its way.
    pub fn reset_connections(&self, link: Link) {
        for connection in self.network.connections() {
            let connection = &mut *lock(&connection);
            if [DIALER, ACCEPTOR]
                .map(|it| connection.link(it))
                .contains(&link)
            {
                connection.ends.iter_mut().for_each(End::abort);
            }
        }
    }

    /// Whether bytes are on their way over a link for which `is_counted` holds.
    pub fn has_bytes_in_flight(&self, is_counted: impl Fn(Link) -> bool) -> bool {
        self.network.connections().iter().any(|connection| {
            let connection = lock(connection);
            let has_bytes = |side: &usize| connection.ends[*side].sent_bytes() > 0;
            let mut sides = [DIALER, ACCEPTOR].into_iter().filter(has_bytes);
            sides.any(|it| is_counted(connection.link(it)))
        })
    }

    pub(super) fn close_sockets_of(self: &Rc<Self>, process: &Process, notifies_peers: bool) {
        let is_own = |address: SocketAddr| address.ip() == process.address;
        (self.network.listeners.borrow_mut()).retain(|it| !is_own(it.0));
        for shared in self.network.connections() {
            for side in [DIALER, ACCEPTOR] {
                let mut connection = lock(&shared);
                let end = &mut connection.ends[side];
                if is_own(end.address) && !notifies_peers {
                    end.abort();
                } else if is_own(end.address) {
                    drop(connection);
                    self.close(&shared, side);
                }
            }
        }
    }

    fn close(self: &Rc<Self>, shared: &Shared, side: usize) {
        let mut connection = lock(shared);
        let end = &mut connection.ends[side];
        if std::mem::replace(&mut end.is_closed, true) || end.is_reset {
            return;
        }
        end.timeout = Some(ORPHAN_TIMEOUT);
        let has_unread = !end.received.is_empty();
        drop(connection);
        match has_unread {
            true => self.send(shared, side, Segment::Reset),
            false => self.finish_writing(shared, side),
        }
    }

    fn finish_writing(self: &Rc<Self>, shared: &Shared, side: usize) {
        if !std::mem::replace(&mut lock(shared).ends[side].has_sent_fin, true) {
            self.send(shared, side, Segment::Fin);
        }
    }

    fn send(self: &Rc<Self>, shared: &Shared, side: usize, segment: Segment) {
        let mut connection = lock(shared);
        let transfer = self.network.transfer(connection.link(side));
        let end = &mut connection.ends[side];
        let was_idle = end.sent.is_empty();
        match transfer {
            Transfer::Delayed(delay) => end.sent.push_back((self.now() + delay, segment)),
            Transfer::Reset(delay) => {
                end.sent.extend(delay.map(|it| (self.now() + it, segment)));
                end.sent.push_back((self.now(), Segment::Reset));
                end.reset();
            }
        }
        drop(connection);
        if was_idle {
            self.deliver_after(Duration::ZERO, shared, side);
        }
    }

    fn deliver_after(self: &Rc<Self>, delay: Duration, shared: &Shared, side: usize) {
        let (this, shared) = (Rc::clone(self), Arc::clone(shared));
        let deliver = move || this.deliver(&shared, side);
        self.after(delay, deliver);
    }

    fn deliver(self: &Rc<Self>, shared: &Shared, side: usize) {
        let mut connection = lock(shared);
        let state = self.network.state(connection.link(side));
        let [from, to] = connection
            .ends
            .get_disjoint_mut([side, 1 - side])
            .expect("two ends");
        let mut is_refused = false;
        while let Some(&(due, _)) = from.sent.front() {
            let has_timed_out = from.timeout.is_some_and(|it| self.now() > due + it);
            let wait = match state {
                _ if due > self.now() => due - self.now(),
                LinkState::Cut if has_timed_out => return from.abort(),
                LinkState::Cut | LinkState::Held => RETRANSMIT_INTERVAL,
                LinkState::Open => {
                    let (_, segment) = from.sent.pop_front().expect("the front");
                    is_refused |= !to.receive(segment);
                    continue;
                }
            };
            self.deliver_after(wait, shared, side);
            break;
        }
        from.wake_writer();
        drop(connection);
        if is_refused {
            self.send(shared, 1 - side, Segment::Reset);
        }
    }

    fn keep_alive(self: Rc<Self>, connection: sync::Weak<Mutex<Connection>>, side: usize) {
        let this = Rc::clone(&self);
        let probe = move || {
            let Some(shared) = connection.upgrade() else {
                return;
            };
            let guard = lock(&shared);
            let end = &guard.ends[side];
            let (is_open, is_idle) = (!end.is_closed && !end.is_reset, end.sent.is_empty());
            drop(guard);
            if is_open && is_idle {
                this.send(&shared, side, Segment::Data(Vec::new()));
            }
            if is_open {
                this.keep_alive(connection, side);
            }
        };
        self.after(KEEPALIVE_INTERVAL, probe);
    }
}

const DIALER: usize = 0;
const ACCEPTOR: usize = 1;

type Shared = Arc<Mutex<Connection>>;

#[derive(Debug)]
struct Connection {
    ends: [End; 2],
    capacity: usize,
}

impl Connection {
    /// The link over which that end sends.
    fn link(&self, side: usize) -> Link {
        Link {
            from: self.ends[side].address.ip(),
            to: self.ends[1 - side].address.ip(),
            is_from_dialer: side == DIALER,
        }
    }

    fn queued_bytes(&self, side: usize) -> usize {
        self.ends[side].sent_bytes() + self.ends[1 - side].received.len()
    }

    /// The kernel enlarges a receive buffer to hold the low-water mark.
    fn room(&self, side: usize) -> usize {
        let capacity = self.capacity.max(self.ends[1 - side].low_water);
        capacity.saturating_sub(self.queued_bytes(side))
    }
}

#[derive(Debug)]
enum Segment {
    Data(Vec<u8>),
    Fin,
    Reset,
}

#[derive(Debug)]
struct End {
    address: SocketAddr,
    /// What is on its way to the other end, with the earliest time of arrival.
    sent: VecDeque<(Duration, Segment)>,
    received: BytesMut,
    low_water: usize,
    /// The end is reset if a segment stays undelivered for this long.
    timeout: Option<Duration>,
    is_at_eof: bool,
    has_sent_fin: bool,
    is_closed: bool,
    is_reset: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl End {
    fn new(address: SocketAddr) -> Self {
        Self {
            address,
            sent: VecDeque::new(),
            received: BytesMut::new(),
            low_water: 1,
            timeout: None,
            is_at_eof: false,
            has_sent_fin: false,
            is_closed: false,
            is_reset: false,
            reader: None,
            writer: None,
        }
    }

    fn sent_bytes(&self) -> usize {
        let len = |(_, segment): &(Duration, Segment)| match segment {
            Segment::Data(bytes) => bytes.len(),
            Segment::Fin | Segment::Reset => 0,
        };
        self.sent.iter().map(len).sum()
    }

    /// Returns false if the kernel responds with a reset.
    fn receive(&mut self, segment: Segment) -> bool {
        match segment {
            Segment::Reset => self.abort(),
            Segment::Data(_) if self.is_closed || self.is_reset => return false,
            Segment::Data(bytes) => self.received.extend_from_slice(&bytes),
            Segment::Fin => self.is_at_eof = true,
        }
        self.wake_reader();
        true
    }

    fn reset(&mut self) {
        self.is_reset = true;
        self.timeout = Some(ORPHAN_TIMEOUT);
        self.wake_reader();
        self.wake_writer();
    }

    fn abort(&mut self) {
        self.sent.clear();
        self.reset();
    }

    fn wake_reader(&mut self) {
        self.reader.take().into_iter().for_each(Waker::wake);
    }

    fn wake_writer(&mut self) {
        self.writer.take().into_iter().for_each(Waker::wake);
    }
}

/// One end of a connection. It is closed with its last clone.
#[derive(Debug, Clone)]
pub(crate) struct SimStream(Arc<Descriptor>);

#[derive(Debug)]
struct Descriptor {
    connection: Shared,
    side: usize,
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        if let Some(simulation) = Simulation::last() {
            simulation.close(&self.connection, self.side);
        }
    }
}

fn simulation() -> Rc<Simulation> {
    Simulation::last().expect("a socket is used within its simulation")
}

impl SimStream {
    pub async fn connect(process: &Process, to: SocketAddr) -> io::Result<Self> {
        let (simulation, from) = (&process.simulation, process.address);
        let network = &simulation.network;
        let links = [(from, to.ip(), true), (to.ip(), from, false)];
        for (from, to, is_from_dialer) in links {
            let link = Link {
                from,
                to,
                is_from_dialer,
            };
            match network.transfer(link) {
                Transfer::Delayed(delay) => simulation.sleep(delay).await,
                Transfer::Reset(_) => return Err(ErrorKind::ConnectionReset.into()),
            }
            while network.state(link) == LinkState::Cut {
                simulation.sleep(RETRANSMIT_INTERVAL).await;
            }
        }
        let listeners = network.listeners.borrow();
        let listeners = listeners.iter().filter(|it| it.0 == to);
        let queues: Vec<_> = listeners.filter_map(|it| it.1.upgrade()).collect();
        let index = simulation.below(queues.len().max(1) as u64) as usize;
        let queue = queues.get(index).ok_or(ErrorKind::ConnectionRefused)?;
        network.last_port.update(|it| it.wrapping_add(1));
        let connection = Arc::new(Mutex::new(Connection {
            ends: [SocketAddr::new(from, network.last_port.get()), to].map(End::new),
            capacity: CAPACITIES[simulation.below(CAPACITIES.len() as u64) as usize],
        }));
        (network.connections.borrow_mut()).push(Arc::downgrade(&connection));
        let [dialed, accepted] = [DIALER, ACCEPTOR].map(|side| {
            let connection = Arc::clone(&connection);
            Self(Arc::new(Descriptor { connection, side }))
        });
        let queue = &mut *lock(queue);
        queue.pending.push_back(accepted);
        queue.acceptor.take().into_iter().for_each(Waker::wake);
        Ok(dialed)
    }

    /// `access` gets this end, and the other.
    fn with<T>(&self, access: impl FnOnce(&mut End, &mut End) -> T) -> T {
        let (mut connection, side) = (lock(&self.0.connection), self.0.side);
        let [own, other] = connection
            .ends
            .get_disjoint_mut([side, 1 - side])
            .expect("two ends");
        access(own, other)
    }

    pub fn peer(&self) -> SocketAddr {
        self.with(|_, other| other.address)
    }

    fn poll_reader(&self, context: &Context<'_>, is_ready: fn(&End) -> bool) -> Poll<()> {
        self.with(|own, _| {
            if own.is_reset || is_ready(own) {
                return Poll::Ready(());
            }
            own.reader = Some(context.waker().clone());
            Poll::Pending
        })
    }

    pub fn poll_readable(&self, context: &Context<'_>) -> Poll<io::Result<()>> {
        let is_ready = |it: &End| it.is_at_eof || it.received.len() >= it.low_water;
        self.poll_reader(context, is_ready).map(Ok)
    }

    pub fn poll_ended(&self, context: &Context<'_>) -> Poll<()> {
        self.poll_reader(context, |it| it.is_at_eof)
    }

    pub fn poll_broken(&self, context: &Context<'_>) -> Poll<()> {
        self.poll_reader(context, |it| it.is_at_eof && it.has_sent_fin)
    }

    pub async fn writable(&self) -> io::Result<()> {
        poll_fn(|context| {
            let has_room = lock(&self.0.connection).room(self.0.side) > 0;
            self.with(|own, _| {
                if has_room || own.is_reset || own.has_sent_fin {
                    return Poll::Ready(Ok(()));
                }
                own.writer = Some(context.waker().clone());
                Poll::Pending
            })
        })
        .await
    }

    /// `None` if it would block. Bytes that arrived before a reset can still be read.
    fn receive<T>(&self, take: impl FnOnce(&mut BytesMut) -> T) -> io::Result<Option<T>> {
        self.with(|own, other| match own.received.is_empty() {
            true if own.is_reset => Err(ErrorKind::ConnectionReset.into()),
            true if !own.is_at_eof => Ok(None),
            _ => {
                TASK_PEER.set(Some(other.address.ip()));
                other.wake_writer();
                Ok(Some(take(&mut own.received)))
            }
        })
    }

    pub fn try_peek(&self) -> io::Result<Option<Option<u8>>> {
        self.receive(|received| received.first().copied())
    }

    pub fn try_read(&self, buffer: &mut BytesMut, limit: usize) -> io::Result<Option<usize>> {
        self.receive(|received| {
            let count = limit.min(received.len());
            buffer.extend_from_slice(&received[..count]);
            received.advance(count);
            count
        })
    }

    pub fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let (simulation, room) = (simulation(), lock(&self.0.connection).room(self.0.side));
        self.with(|own, _| match room {
            _ if own.is_reset => Err(ErrorKind::ConnectionReset),
            _ if own.has_sent_fin => Err(ErrorKind::BrokenPipe),
            0 => Err(ErrorKind::WouldBlock),
            _ => Ok(()),
        })?;
        let mut bytes = Vec::new();
        slices.iter().for_each(|it| bytes.extend_from_slice(it));
        bytes.truncate(room);
        if !bytes.is_empty() && simulation.below(100) < PARTIAL_WRITE_PERCENT {
            bytes.truncate(1 + simulation.below(bytes.len() as u64) as usize);
        }
        let count = bytes.len();
        simulation.send(&self.0.connection, self.0.side, Segment::Data(bytes));
        Ok(count)
    }

    pub fn set_low_water(&self, bytes: usize) {
        self.with(|own, other| {
            own.low_water = bytes;
            own.wake_reader();
            other.wake_writer();
        });
    }

    /// The capacity of a connection covers this too.
    pub fn limit_send_queue(&self, _: usize) {}

    pub fn queued_bytes(&self) -> usize {
        lock(&self.0.connection).queued_bytes(self.0.side)
    }

    pub fn unread_bytes(&self) -> u64 {
        self.with(|own, _| own.received.len() as u64)
    }

    pub fn detect_dead_peer(&self, timeout: Duration) -> io::Result<()> {
        self.with(|own, _| own.timeout = Some(timeout));
        simulation().keep_alive(Arc::downgrade(&self.0.connection), self.0.side);
        Ok(())
    }

    pub fn finish_writing(&self) {
        if !self.with(|own, _| own.is_reset) {
            simulation().finish_writing(&self.0.connection, self.0.side);
        }
        self.with(|own, _| own.wake_writer());
    }

    pub fn shutdown(&self) {
        self.finish_writing();
        self.with(|own, _| own.receive(Segment::Fin));
    }
}

#[derive(Debug, Default)]
struct AcceptQueue {
    pending: VecDeque<SimStream>,
    acceptor: Option<Waker>,
}

/// Listeners may share an address. Each connection goes to a random one.
#[derive(Debug)]
pub(crate) struct SimListener(Arc<Mutex<AcceptQueue>>);

impl SimListener {
    pub fn bind(address: SocketAddr) -> Self {
        let (simulation, queue) = (simulation(), Arc::default());
        (simulation.network.listeners.borrow_mut()).push((address, Arc::downgrade(&queue)));
        Self(queue)
    }

    pub fn close_pending(&self) {
        let _pending = std::mem::take(&mut lock(&self.0).pending);
    }

    pub async fn accept(&self) -> SimStream {
        poll_fn(|context| {
            let queue = &mut *lock(&self.0);
            queue.acceptor = Some(context.waker().clone());
            queue.pending.pop_front().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
