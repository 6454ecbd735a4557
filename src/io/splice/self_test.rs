//! Decides at startup whether fetches may splice. Some releases of gVisor repeat the first 64 KiB of a splice to a TCP socket,
//! and report success.

use std::fs::File;
use std::io::{self, Read};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};

use crate::features::SPLICE;
use ringmain_base::limits::{PIPE_BYTES, SPLICED_AT_ONCE_BYTES_MAX};

const TIMEOUT: Duration = Duration::from_secs(5);

static IS_ENABLED: AtomicBool = AtomicBool::new(true);

pub(crate) fn is_enabled() -> bool {
    IS_ENABLED.load(Relaxed)
}

/// Turns splice off for this process unless it is wanted and delivers the right bytes over loopback. Blocks.
pub fn configure(is_wanted: bool) {
    let warn =
        |error: &io::Error| SPLICE.note_refusal(&format!("its test at startup failed ({error})"));
    IS_ENABLED.store(is_wanted && test().inspect_err(warn).is_ok(), Relaxed);
}

fn test() -> io::Result<()> {
    // Any file with varied contents will do. The container's seccomp profile has no `memfd_create`.
    let mut file = File::open("/proc/self/exe")?;
    let mut contents = vec![0; 2 * SPLICED_AT_ONCE_BYTES_MAX];
    file.read_exact(&mut contents)?;
    let (pipe_reader, pipe_writer) = pipe_with(PipeFlags::CLOEXEC)?;
    // A user who is short of pipe pages gets a small pipe, perhaps only for now.
    let _ = fcntl_setpipe_size(&pipe_writer, PIPE_BYTES);
    let (sender, mut receiver) = connect()?;

    // Like most fetches, it starts within a page.
    let (mut position, flags) = (1, SpliceFlags::empty());
    let (mut expected, mut in_pipe) = (&contents[1..], 0);
    while !expected.is_empty() {
        if in_pipe == 0 {
            let from = Some(&mut position);
            in_pipe = splice(&file, from, &pipe_writer, None, expected.len(), flags)?;
        }
        let len = in_pipe.min(SPLICED_AT_ONCE_BYTES_MAX);
        let mut received = vec![0; len];
        // The socket's buffer is free only once the last bytes were acknowledged.
        wait_writable(&sender)?;
        received.truncate(splice(&pipe_reader, None, &sender, None, len, flags)?);
        receiver.read_exact(&mut received)?;
        let rest = expected.strip_prefix(&received[..]);
        expected = (rest.filter(|_| !received.is_empty()))
            .ok_or_else(|| io::Error::other("it delivered wrong bytes"))?;
        in_pipe -= received.len();
    }
    Ok(())
}

fn wait_writable(socket: &TcpStream) -> io::Result<()> {
    let mut watched = [PollFd::new(socket, PollFlags::OUT)];
    poll(&mut watched, TIMEOUT.try_into().ok().as_ref())?;
    Ok(())
}

/// A non-blocking sender and its receiver.
fn connect() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let sender = TcpStream::connect_timeout(&listener.local_addr()?, TIMEOUT)?;
    sender.set_nonblocking(true)?;
    sender.set_nodelay(true)?;
    // Also for `accept`: a proxy may have taken the connection.
    set_socket_timeout(&listener, Timeout::Recv, Some(TIMEOUT))?;
    let (receiver, _) = listener.accept()?;
    receiver.set_read_timeout(Some(TIMEOUT))?;
    Ok((sender, receiver))
}
