//! Released items of `net` that the broker no longer uses.

use std::io;
use std::rc::Rc;

use ringmain_engine::net::connection::serve_frames;
use ringmain_engine::net::frame_reader::FrameReader;
use ringmain_engine::net::reply::send_over;
use ringmain_engine::net::transport::Transport;
use ringmain_engine::net::{
    ConnectionContext, ConnectionUnsent, FrameError, Reply, ReplyCharge, RequestBudget, SentBytes,
    Service,
};
use ringmain_io::disk::DiskFile;
use ringmain_io::socket::Socket;
use ringmain_security::ANONYMOUS;

/// Serves a connection until either side ends it; returns why.
#[deprecated(
    note = "a broker serves its connections itself, with TLS and SASL; use `cli::serve::run`"
)]
pub async fn serve_connection<F: DiskFile, S: Service<F>>(
    socket: Rc<Socket>,
    service: Rc<S>,
    frame_bytes_max: usize,
    budget: RequestBudget,
    unsent: Rc<ConnectionUnsent>,
) -> FrameError {
    let context = ConnectionContext {
        peer: socket.peer(),
        principal: ANONYMOUS.into(),
    };
    let reader = FrameReader::new(socket, frame_bytes_max, budget);
    serve_frames(reader, context, service, unsent).await
}

/// Sends a reply. `charge` is told what is read from files for it. After an error the stream is in the middle of a
/// frame: the caller closes it.
#[deprecated(
    note = "a broker serves its connections itself, with TLS and SASL; use `cli::serve::run`"
)]
pub async fn send<F: DiskFile>(
    socket: &Rc<Socket>,
    reply: Reply<F::Shared>,
    charge: &ReplyCharge,
) -> io::Result<SentBytes> {
    send_over::<F>(&Transport::plain(Rc::clone(socket)), reply, charge).await
}
