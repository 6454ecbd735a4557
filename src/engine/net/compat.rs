//! Released items that the broker no longer uses.

use std::rc::Rc;

use super::RequestBudget;
use super::frame_reader::FrameReader;
use super::transport::Transport;
use ringmain_io::socket::Socket;

impl FrameReader {
    #[deprecated(
        note = "a broker serves its connections itself, with TLS and SASL; use `cli::serve::run`"
    )]
    pub fn new(socket: Rc<Socket>, frame_bytes_max: usize, budget: RequestBudget) -> Self {
        Self::over(Transport::plain(socket), frame_bytes_max, budget)
    }
}
