//! A socket with or without TLS, blocking or not.

use std::io::{self, BufReader, IoSlice, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustls::ClientConnection;

/// Bytes per system call with TLS. By itself, rustls reads 4 KiB and writes 64 KiB at a time.
const TLS_BUFFER_BYTES: usize = 256 << 10;

/// With TLS, written data may stay buffered until `flush`.
#[derive(Debug)]
pub enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream>),
}

#[derive(Debug)]
pub struct TlsStream {
    connection: ClientConnection,
    socket: BufReader<TcpStream>,
}

impl Stream {
    /// Does the TLS handshake on a blocking socket.
    pub fn handshake(mut socket: TcpStream, mut connection: ClientConnection) -> io::Result<Self> {
        while connection.is_handshaking() {
            connection.complete_io(&mut socket)?;
        }
        connection.set_buffer_limit(Some(TLS_BUFFER_BYTES));
        let socket = BufReader::with_capacity(TLS_BUFFER_BYTES, socket);
        Ok(Self::Tls(Box::new(TlsStream { connection, socket })))
    }

    /// For options and `poll`; not for reading or writing.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(tls) => tls.socket.get_ref(),
        }
    }

    /// Whether input is buffered in user space, where `poll` does not report it.
    pub fn has_buffered_input(&self) -> bool {
        matches!(self, Self::Tls(tls) if !tls.connection.wants_read() || !tls.socket.buffer().is_empty())
    }

    /// Whether a `flush` has something to send.
    pub fn has_buffered_output(&self) -> bool {
        matches!(self, Self::Tls(tls) if tls.connection.wants_write())
    }

    /// Whether input is waiting. Does not block.
    pub fn has_input(&self) -> bool {
        self.wait_for_input(Duration::ZERO)
    }

    /// Returns whether input or EOF arrives within `timeout`.
    pub fn wait_for_input(&self, timeout: Duration) -> bool {
        let timeout = Timespec::try_from(timeout).unwrap_or_default();
        let mut descriptors = [PollFd::new(self.socket(), PollFlags::IN)];
        self.has_buffered_input() || poll(&mut descriptors, Some(&timeout)) == Ok(1)
    }

    pub fn tls_connection(&self) -> Option<&ClientConnection> {
        match self {
            Self::Plain(_) => None,
            Self::Tls(tls) => Some(&tls.connection),
        }
    }
}

impl TlsStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.connection.reader().read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
            // If the socket is at EOF, the reader above reports it on the next iteration.
            self.connection.read_tls(&mut self.socket)?;
            self.connection
                .process_new_packets()
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        }
    }

    /// Flushes earlier output first, so that an error means that no byte of `slices` was consumed.
    fn write(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush()?;
        self.connection.writer().write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        while self.connection.wants_write() {
            match self.connection.write_tls(self.socket.get_mut()) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.read(buffer),
            Self::Tls(tls) => tls.read(buffer),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.write(bytes),
            Self::Tls(tls) => tls.write(&[IoSlice::new(bytes)]),
        }
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.write_vectored(slices),
            Self::Tls(tls) => tls.write(slices),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(_) => Ok(()),
            Self::Tls(tls) => tls.flush(),
        }
    }
}
