//! TLS on a socket of an executor. rustls does no I/O itself: this feeds it and sends what it produces.

use std::cell::{Cell, RefCell};
use std::io::{self, BufRead, IoSlice, Write};

use bytes::{Buf, BytesMut};
use rustls::Connection;

use ringmain_io::executor;
use ringmain_io::socket::Socket;
use ringmain_io::workers::{self, Lane};

/// The largest record on the wire (RFC 5246, 6.2.3).
const RECORD_BYTES_MAX: usize = 5 + (16 << 10) + 2048;
/// The maximum size of one socket read or write. Both buffers exist only while they hold bytes.
const CHUNK_BYTES_MAX: usize = 256 << 10;
const HANDSHAKE_READ_BYTES: usize = 4 << 10;

/// An established session. It can move to another core.
pub struct TlsSession {
    connection: Connection,
    /// Read from the socket, and not yet given to rustls.
    incoming: BytesMut,
}

impl TlsSession {
    /// The caller must apply a timeout. A TLS failure has the kind `InvalidData`.
    pub(crate) async fn handshake(
        socket: &Socket,
        mut connection: Connection,
        lane: Lane,
    ) -> io::Result<Self> {
        connection.set_buffer_limit(Some(CHUNK_BYTES_MAX));
        let mut session = Self {
            connection,
            incoming: BytesMut::new(),
        };
        loop {
            while !session.send_pending(socket)? {
                socket.wait_until_writable().await?;
            }
            if !session.connection.is_handshaking() {
                return Ok(session);
            }
            if socket
                .read_into(&mut session.incoming, HANDSHAKE_READ_BYTES)
                .await?
                == 0
            {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            // A signature can take milliseconds, which must not block the core's other clients.
            let result;
            (session, result) = workers::run(lane, move || {
                let result = session.advance_handshake();
                (session, result)
            })
            .await;
            if let Err(error) = result {
                // Send the TLS alert, which gives the peer the reason.
                let _ = session.send_pending(socket);
                return Err(error);
            }
        }
    }

    pub(crate) fn connection(&self) -> &Connection {
        &self.connection
    }

    fn advance_handshake(&mut self) -> io::Result<()> {
        while self.connection.is_handshaking() && !self.incoming.is_empty() {
            self.feed()?;
        }
        Ok(())
    }

    /// Gives rustls some of the incoming bytes.
    fn feed(&mut self) -> io::Result<()> {
        match self.connection.read_tls(&mut &self.incoming[..])? {
            // rustls accepts no input after the peer's close_notify.
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            all if all == self.incoming.len() => self.incoming = BytesMut::new(),
            some => self.incoming.advance(some),
        }
        match self.connection.process_new_packets() {
            Ok(_) => Ok(()),
            Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        }
    }

    /// Passes the next plaintext to `take`, which returns how many bytes it consumed. The slice is empty at EOF.
    /// Returns `None` if more input from the socket is needed.
    fn take_plaintext(&mut self, take: impl FnOnce(&[u8]) -> usize) -> io::Result<Option<usize>> {
        loop {
            let mut reader = self.connection.reader();
            match reader.fill_buf() {
                Ok(plaintext) => {
                    let taken = take(plaintext);
                    reader.consume(taken);
                    return Ok(Some(taken));
                }
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                Err(_) if self.incoming.is_empty() => return Ok(None),
                Err(_) => self.feed()?,
            }
        }
    }

    /// Decrypts as much as possible without reading the socket. Returns `Some(0)` at EOF.
    fn decrypt_into(&mut self, buffer: &mut BytesMut, limit: usize) -> io::Result<Option<usize>> {
        buffer.reserve(self.incoming.len().min(limit));
        let mut count = 0;
        while count < limit {
            let taken = self.take_plaintext(|plaintext| {
                let taken = plaintext.len().min(limit - count);
                buffer.extend_from_slice(&plaintext[..taken]);
                taken
            })?;
            match taken {
                None if count == 0 => return Ok(None),
                None | Some(0) => break,
                Some(taken) => count += taken,
            }
        }
        Ok(Some(count))
    }

    /// Returns false if the socket would block before everything is sent.
    fn send_pending(&mut self, socket: &Socket) -> io::Result<bool> {
        while self.connection.wants_write() {
            match self.connection.write_tls(&mut SocketWriter(socket)) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}

struct SocketWriter<'a>(&'a Socket);

impl Write for SocketWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A session that one task reads and another writes. Neither borrows it across an await.
pub(super) struct TlsStream {
    session: RefCell<TlsSession>,
    /// In bytes of plaintext.
    pub low_water: Cell<usize>,
}

impl TlsStream {
    pub fn new(session: TlsSession) -> Self {
        Self {
            session: RefCell::new(session),
            low_water: Cell::new(1),
        }
    }

    pub fn into_session(self) -> TlsSession {
        self.session.into_inner()
    }

    pub async fn read_into(
        &self,
        socket: &Socket,
        buffer: &mut BytesMut,
        limit: usize,
    ) -> io::Result<usize> {
        loop {
            if let Some(count) = self.session.borrow_mut().decrypt_into(buffer, limit)? {
                return Ok(count);
            }
            if !self.receive(socket, limit).await? {
                return Ok(0);
            }
        }
    }

    pub async fn peek(&self, socket: &Socket) -> io::Result<Option<u8>> {
        loop {
            let mut first = None;
            let seen = self.session.borrow_mut().take_plaintext(|plaintext| {
                first = plaintext.first().copied();
                0
            })?;
            if seen.is_some() || !self.receive(socket, 1).await? {
                return Ok(first);
            }
        }
    }

    /// Reads records for about `wanted` bytes of plaintext. Returns false at EOF.
    async fn receive(&self, socket: &Socket, wanted: usize) -> io::Result<bool> {
        // A fast peer's socket is always readable.
        executor::yield_if_needed().await;
        // rustls may already hold most of a record, and those bytes do not count toward the socket's low-water mark.
        socket.set_low_water_with_buffered(self.low_water.get(), RECORD_BYTES_MAX);
        let limit = wanted.saturating_add(RECORD_BYTES_MAX).min(CHUNK_BYTES_MAX);
        let incoming = socket.read_chunk(limit).await?;
        let is_open = !incoming.is_empty();
        self.session.borrow_mut().incoming = incoming;
        Ok(is_open)
    }

    pub fn limit_send_queue(&self, bytes: usize) {
        let connection = &mut self.session.borrow_mut().connection;
        connection.set_buffer_limit(Some(bytes.min(CHUNK_BYTES_MAX)));
    }

    pub async fn write_all_gathered(&self, socket: &Socket, pieces: &[&[u8]]) -> io::Result<()> {
        let mut slices: Vec<_> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
        let mut rest = &mut slices[..];
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            let taken = self
                .session
                .borrow_mut()
                .connection
                .writer()
                .write_vectored(rest)?;
            // rustls accepts nothing while its buffer is full, or ever again once its keys are exhausted.
            if taken == 0 && !self.session.borrow().connection.wants_write() {
                return Err(io::ErrorKind::WriteZero.into());
            }
            IoSlice::advance_slices(&mut rest, taken);
            while !self.send_pending(socket)? {
                socket.wait_until_writable().await?;
            }
            if !rest.is_empty() {
                executor::yield_if_needed().await;
            }
        }
        Ok(())
    }

    /// Sends close_notify if the socket takes it at once.
    pub fn close(&self, socket: &Socket) {
        self.session.borrow_mut().connection.send_close_notify();
        let _ = self.send_pending(socket);
    }

    fn send_pending(&self, socket: &Socket) -> io::Result<bool> {
        self.session.borrow_mut().send_pending(socket)
    }
}
