//! One producer connection: pipelined Produce requests on a non-blocking socket.

use std::collections::VecDeque;
use std::io::{self, Read, Write};

use kafka_protocol::messages::ApiKey;
use rustix::event::PollFlags;

use super::request::{
    PRODUCE_VERSIONS, ProduceReply, ProduceRequest, ProduceShape, read_produce_response,
};
use super::router::Connection;
use super::workload::Workload;
use ringmain_client::{Client, ClientError};

/// The largest accepted Produce response.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// Requests up to this size are coalesced into one buffer with others that are ready to send.
const SENT_TOGETHER_BYTES_MAX: usize = 16 << 10;

/// One transmission of a request, or of some of its batches.
#[derive(Debug)]
pub struct Attempt {
    /// The sender's slot for the request.
    pub slot: usize,
    /// The request's index in the workload.
    pub request: usize,
    /// If set, only these partitions are sent, because the request's partitions have different leaders or outcomes.
    pub part: Option<Vec<i32>>,
}

impl Attempt {
    pub fn partitions<'a>(&'a self, workload: &'a Workload) -> &'a [i32] {
        let all = &workload.requests[self.request].partitions;
        self.part.as_ref().unwrap_or(all)
    }

    /// Returns an attempt for a subset of this one's batches.
    pub fn only(&self, partitions: Vec<i32>) -> Self {
        Self {
            part: Some(partitions),
            ..*self
        }
    }
}

#[derive(Debug)]
pub struct Pipeline {
    client: Client,
    encoder: Encoder,
    small: SmallRequests,
    /// To be written after `small`.
    unsent: VecDeque<Attempt>,
    /// The bytes already written of the first attempt in `unsent`.
    sent_bytes: usize,
    /// Written or in `small`, with their correlation IDs.
    sent: VecDeque<(i32, Attempt)>,
    next_correlation_id: i32,
    incoming: Incoming,
    /// `unsent` waits for the outstanding responses, and then for the re-authentication.
    is_draining: bool,
}

impl Connection for Pipeline {
    fn open(client: Client) -> Result<Self, ClientError> {
        let (oldest, newest) = PRODUCE_VERSIONS;
        let pipeline = Self {
            encoder: Encoder {
                version: client.version(ApiKey::Produce, oldest, newest)?,
                client_id: client.client_id().to_owned(),
                ..Encoder::default()
            },
            client,
            small: SmallRequests::default(),
            unsent: VecDeque::new(),
            sent_bytes: 0,
            sent: VecDeque::new(),
            next_correlation_id: 0,
            incoming: Incoming::default(),
            is_draining: false,
        };
        pipeline.set_nonblocking(true)?;
        Ok(pipeline)
    }

    fn client(&self) -> &Client {
        &self.client
    }

    fn interest(&self) -> PollFlags {
        let may_write = self.has_backlog() && !self.is_draining;
        match may_write || !self.small.is_empty() || self.client.stream().has_buffered_output() {
            true => PollFlags::IN | PollFlags::OUT,
            false => PollFlags::IN,
        }
    }

    fn is_busy(&self) -> bool {
        self.has_backlog() || !self.sent.is_empty()
    }
}

impl Pipeline {
    /// Queues an attempt for [`Self::flush`].
    pub fn push(&mut self, attempt: Attempt, workload: &Workload) {
        let id = self.next_correlation_id;
        let may_coalesce =
            workload.acks != 0 && !self.has_backlog() && !self.client.must_reauthenticate();
        if may_coalesce && self.small.take(self.encoder.encode(&attempt, id, workload)) {
            self.mark_sent(attempt);
        } else {
            self.unsent.push_back(attempt);
        }
    }

    /// Whether a request that was not coalesced has yet to be written.
    pub(crate) fn has_backlog(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Writes until nothing is left or the socket is full.
    pub fn flush(&mut self, workload: &Workload) -> Result<(), ClientError> {
        loop {
            let written = self.write(workload);
            let awaits_responses = workload.acks != 0 && !self.sent.is_empty();
            if written.is_err() || !self.is_draining || awaits_responses {
                return self.check(written);
            }
            self.set_nonblocking(false)?;
            self.client.reauthenticate()?;
            self.set_nonblocking(true)?;
            self.is_draining = false;
            // Always send one request, or a very short SASL session would be renewed forever without progress.
            if let Err(error) = self.write_next(workload) {
                return self.check(Err(error));
            }
        }
    }

    /// The oldest written attempt, for `acks=0`, where no response follows.
    pub(crate) fn pop_sent(&mut self) -> Option<Attempt> {
        Some(self.sent.pop_front()?.1)
    }

    /// Reads from the socket once.
    pub(crate) fn receive(&mut self) -> Result<(), ClientError> {
        match self.incoming.read_from(self.client.stream_mut()) {
            Ok(0) => self.check(Err(io::ErrorKind::UnexpectedEof.into())),
            result => self.check(result.map(drop)),
        }
    }

    /// Returns the next complete response, if one has been received.
    pub(crate) fn next_response(&mut self) -> Result<Option<(Attempt, ProduceReply)>, ClientError> {
        let Some(frame) = self.incoming.next_frame(self.client.address())? else {
            return Ok(None);
        };
        let response = read_produce_response(frame, self.encoder.version).map_err(|source| {
            ClientError::Unreadable {
                address: self.client.address().to_owned(),
                api: ApiKey::Produce,
                source,
            }
        })?;
        self.client.set_throttle(response.throttle_ms);
        match self.sent.pop_front() {
            Some((id, attempt)) if id == response.correlation_id => Ok(Some((attempt, response))),
            _ => Err(ClientError::Correlation {
                address: self.client.address().to_owned(),
            }),
        }
    }

    /// Closes the connection and returns the attempts that got no response.
    pub(crate) fn into_attempts(self) -> impl Iterator<Item = Attempt> {
        let sent = self.sent.into_iter().map(|(_, attempt)| attempt);
        sent.chain(self.unsent)
    }

    fn write(&mut self, workload: &Workload) -> io::Result<()> {
        self.small.write(self.client.stream_mut())?;
        self.client.stream_mut().flush()?;
        while self.has_backlog() {
            self.is_draining = self.sent_bytes == 0 && self.client.must_reauthenticate();
            if self.is_draining {
                break;
            }
            self.write_next(workload)?;
        }
        Ok(())
    }

    /// Writes the rest of the first attempt in `unsent`.
    fn write_next(&mut self, workload: &Workload) -> io::Result<()> {
        let Some(attempt) = self.unsent.front() else {
            return Ok(());
        };
        let request = self
            .encoder
            .encode(attempt, self.next_correlation_id, workload);
        let stream = self.client.stream_mut();
        while self.sent_bytes < request.total_bytes() {
            self.sent_bytes = request.write_from(self.sent_bytes, stream)?;
        }
        stream.flush()?;
        self.sent_bytes = 0;
        if let Some(attempt) = self.unsent.pop_front() {
            self.mark_sent(attempt);
        }
        Ok(())
    }

    fn set_nonblocking(&self, is_nonblocking: bool) -> Result<(), ClientError> {
        self.check(
            self.client
                .stream()
                .socket()
                .set_nonblocking(is_nonblocking),
        )
    }

    fn mark_sent(&mut self, attempt: Attempt) {
        self.sent.push_back((self.next_correlation_id, attempt));
        self.next_correlation_id = self.next_correlation_id.wrapping_add(1);
    }

    /// A call that would block or was interrupted is repeated after the next poll.
    fn check(&self, result: io::Result<()>) -> Result<(), ClientError> {
        result.or_else(|source| match source.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted => Ok(()),
            _ => Err(ClientError::Lost {
                address: self.client.address().to_owned(),
                source,
            }),
        })
    }
}

/// Encodes requests in one broker's version, each whole request only once.
#[derive(Debug, Default)]
struct Encoder {
    version: i16,
    client_id: String,
    whole: Vec<Option<ProduceRequest>>,
    partial: Option<ProduceRequest>,
}

impl Encoder {
    fn encode(&mut self, attempt: &Attempt, id: i32, workload: &Workload) -> &ProduceRequest {
        let shape = ProduceShape {
            version: self.version,
            acks: workload.acks,
            timeout_ms: 30_000,
            topic: &workload.topic,
            client_id: &self.client_id,
        };
        let batch_of = |partition| workload.requests[attempt.request].batch(partition);
        let encode = || ProduceRequest::new(&shape, attempt.partitions(workload), batch_of);
        let request = match attempt.part {
            None => {
                self.whole.resize_with(workload.requests.len(), || None);
                self.whole[attempt.request].get_or_insert_with(encode)
            }
            Some(_) => self.partial.insert(encode()),
        };
        request.set_correlation_id(id);
        request
    }
}

/// Small unsent requests, concatenated.
#[derive(Debug, Default)]
struct SmallRequests {
    bytes: Vec<u8>,
    sent_bytes: usize,
}

impl SmallRequests {
    fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Appends the request, or returns false if it is too large.
    fn take(&mut self, request: &ProduceRequest) -> bool {
        let is_small = request.total_bytes() <= SENT_TOGETHER_BYTES_MAX;
        let mut taken_bytes = 0;
        while is_small && taken_bytes < request.total_bytes() {
            match request.write_from(taken_bytes, &mut self.bytes) {
                Ok(bytes) => taken_bytes = bytes,
                Err(_) => unreachable!("memory takes all"),
            }
        }
        is_small
    }

    fn write(&mut self, out: &mut impl Write) -> io::Result<()> {
        while self.sent_bytes < self.bytes.len() {
            match out.write(&self.bytes[self.sent_bytes..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => self.sent_bytes += written,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.bytes.clear();
        self.sent_bytes = 0;
        Ok(())
    }
}

/// Response bytes, cut into frames.
#[derive(Debug, Default)]
struct Incoming {
    bytes: Vec<u8>,
    /// Where the next frame begins.
    start: usize,
}

impl Incoming {
    fn read_from(&mut self, stream: &mut impl Read) -> io::Result<usize> {
        const READ_BYTES: usize = 16 * 1024;
        self.bytes.drain(..self.start);
        self.start = 0;
        let len = self.bytes.len();
        self.bytes.resize(len + READ_BYTES, 0);
        let result = stream.read(&mut self.bytes[len..]);
        self.bytes.truncate(len + *result.as_ref().unwrap_or(&0));
        result
    }

    /// Returns the next complete frame, without its length.
    fn next_frame(&mut self, address: &str) -> Result<Option<&[u8]>, ClientError> {
        let Some((length, rest)) = self.bytes[self.start..].split_first_chunk::<4>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if length > RESPONSE_BYTES_MAX {
            return Err(ClientError::Frame {
                address: address.to_owned(),
                bytes: length as i64,
                bytes_max: RESPONSE_BYTES_MAX,
            });
        }
        let Some(frame) = rest.get(..length) else {
            return Ok(None);
        };
        self.start += 4 + length;
        Ok(Some(frame))
    }
}
