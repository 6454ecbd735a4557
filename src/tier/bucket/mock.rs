//! Mocks of object stores on loopback, and the network namespace that tests of Azure and Google run in.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::{sleep, spawn};
use std::time::Duration;

use futures_lite::future::block_on;

use super::Bucket;
use crate::store::{Store, StoreError, Upload};
use crate::tests::{open, read};
use ringmain_config::layers::BrokerSettings;
use ringmain_config::tier::{Location, location};

pub const KEYS: &str = "access.key.id=the-id secret.access.key=hunter2";
/// In place of a status: the mock sends nothing.
pub const SILENCE: u16 = 0;
const DATE: &str = "Thu, 01 Jan 2026 00:00:00 GMT";
/// Set in a test's own network namespace. It names the service of the tests that all services share.
const SERVICE_VARIABLE: &str = "RINGMAIN_ISOLATED_SERVICE";

/// The heads of the requests that a mock has got. A POST and a list of blocks have their body too.
pub type Heads = Arc<Mutex<Vec<String>>>;

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Service {
    S3,
    Azure,
    Google,
}

impl Service {
    pub fn current() -> Self {
        match std::env::var(SERVICE_VARIABLE).as_deref() {
            Ok("Azure") => Self::Azure,
            Ok("Google") => Self::Google,
            _ => Self::S3,
        }
    }

    /// Runs the tests that match `filter` in a network namespace that has only loopback, and an empty home directory.
    pub fn run_isolated(self, filter: &str) {
        let home = tempfile::tempdir().unwrap();
        let output = Command::new("unshare")
            .args([
                "--net",
                "sh",
                "-c",
                r#"ip link set lo up && exec "$@""#,
                "sh",
            ])
            .arg(std::env::current_exe().unwrap())
            .args([filter, "--include-ignored"])
            .env(SERVICE_VARIABLE, format!("{self:?}"))
            .env("HOME", home.path())
            .output()
            .unwrap();
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        assert!(
            output.status.success() && !stdout.contains(" 0 passed"),
            "{stdout}{stderr}"
        );
    }

    /// Runs the calling test again in isolation, where `test` is its body.
    pub fn isolated(self, test: impl FnOnce()) {
        match Self::current() == self {
            true => test(),
            false => self.run_isolated(std::thread::current().name().unwrap()),
        }
    }

    /// `settings` lack the service's prefix.
    pub fn location(self, endpoint: &str, settings: &str) -> Location {
        let (scheme, prefix, account) = match self {
            Self::S3 => ("s3", "s3", ""),
            Self::Azure => ("az", "azure", "account.name=account"),
            Self::Google => ("gs", "gcs", ""),
        };
        let mut all = format!("ringmain.tier.url={scheme}://bucket/prefix");
        for pair in format!("endpoint={endpoint} {account} {settings}").split_whitespace() {
            all += &format!(" ringmain.tier.{prefix}.{pair}");
        }
        location_of(&all)
    }

    pub fn open(self, endpoint: &str, settings: &str) -> Bucket {
        open(self.location(endpoint, settings))
    }

    /// A page of a listing, with one object. A `token` that is not empty leads to the next.
    pub fn page(self, key: &str, token: &str) -> (u16, String) {
        let xml = match self {
            Self::Azure => format!(
                "<R><Blobs><Blob><Name>prefix/{key}</Name><Properties><Last-Modified>{DATE}</Last-Modified>\
                 <Content-Length>3</Content-Length><Content-Type>t</Content-Type></Properties></Blob></Blobs>\
                 <NextMarker>{token}</NextMarker></R>"
            ),
            Self::S3 | Self::Google => format!(
                "<R><Contents><Key>prefix/{key}</Key><Size>3</Size><LastModified>2026-01-01T00:00:00Z</LastModified>\
                 </Contents><NextContinuationToken>{token}</NextContinuationToken></R>"
            ),
        };
        (200, xml)
    }
}

/// `settings` are `KEY=VALUE`, separated by spaces.
pub fn location_of(settings: &str) -> Location {
    let pairs = settings
        .split_whitespace()
        .map(|it| it.split_once('=').unwrap());
    let entries = pairs
        .map(|(key, value)| (key.to_owned(), value.into()))
        .collect();
    location(&BrokerSettings::from_static(entries))
        .unwrap()
        .unwrap()
}

/// A token of an OAuth issuer or a metadata server.
pub fn token(token: &str, seconds: u64) -> (u16, String) {
    let expires_on =
        (ringmain_base::TimestampMs::now().0.unsigned_abs() / 1000).saturating_add(seconds);
    (
        200,
        format!(
            r#"{{"access_token":"{token}","expires_in":{seconds},"expires_on":"{expires_on}"}}"#
        ),
    )
}

/// Azure's response to a batch, from each part's id and status line.
pub fn batch(parts: impl IntoIterator<Item = (usize, &'static str)>) -> (u16, String) {
    let parts = parts
        .into_iter()
        .map(|(id, status)| format!("--b\r\nContent-ID: {id}\r\n\r\nHTTP/1.1 {status}\r\n\r\n"));
    (202, String::from_iter(parts) + "--b--\r\n")
}

/// An HTTP server. `respond` gets a request's head and number. The key `slow` trickles in both directions.
pub fn mock(
    respond: impl Fn(&str, usize) -> (u16, String) + Send + Sync + 'static,
) -> (String, Heads) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    // The client sees no progress while the mock drains this buffer, which the kernel would let grow to many MiB.
    rustix::net::sockopt::set_socket_recv_buffer_size(&listener, 128 << 10).unwrap();
    let (url, heads) = (
        format!("http://{}", listener.local_addr().unwrap()),
        Heads::default(),
    );
    let shared = Arc::new((Arc::clone(&heads), respond));
    spawn(move || {
        for (number, stream) in listener.incoming().map_while(Result::ok).enumerate() {
            let shared = Arc::clone(&shared);
            spawn(move || {
                serve(&stream, |head| {
                    shared.0.lock().unwrap().push(head.to_owned());
                    (shared.1)(head, number)
                })
            });
        }
    });
    (url, heads)
}

fn serve(mut stream: &TcpStream, respond: impl FnOnce(&str) -> (u16, String)) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let lines = (&mut reader).lines().map_while(Result::ok);
    let mut head = Vec::from_iter(lines.take_while(|it| !it.is_empty())).join("\n");
    let pause = Duration::from_millis(if head.contains("slow ") { 8 } else { 0 });
    let length = head
        .lines()
        .find_map(|it| it.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
    for chunk in body.chunks_mut(64 << 10) {
        reader.read_exact(chunk)?;
        sleep(pause);
    }
    if head.starts_with("POST") || head.contains("comp=blocklist") {
        head = format!("{head}\n{}", String::from_utf8_lossy(&body));
    }
    let (status, body) = respond(&head);
    if status == SILENCE {
        return reader.read_exact(&mut [0]);
    }
    let is_batch = head.contains("comp=batch");
    let kind = if is_batch {
        "multipart/mixed; boundary=b"
    } else {
        "text/xml"
    };
    let (length, part) = (body.len(), part_number(&head).unwrap_or(0));
    write!(
        stream,
        "HTTP/1.1 {status} -\r\nconnection: close\r\nlocation: /moved\r\ncontent-type: {kind}\r\n\
         last-modified: {DATE}\r\netag: e{part}\r\ncontent-length: {length}\r\n\r\n"
    )?;
    for chunk in body.as_bytes().chunks(1 << 10) {
        stream.write_all(chunk)?;
        sleep(pause);
    }
    Ok(())
}

/// An HTTP server that responds to each request with this status and these headers, and then sends bytes until the client
/// closes the connection. Also returns the most bytes that one connection has taken.
pub fn endless(status_and_headers: &'static str) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let most = Arc::new(AtomicUsize::new(0));
    let sent_max = Arc::clone(&most);
    spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|it| !it.is_empty()).for_each(drop);
            let _ = write!(
                stream,
                "HTTP/1.1 {status_and_headers}\r\nconnection: close\r\n\r\n"
            );
            let piece = vec![b' '; 64 << 10];
            // The end only keeps a failing test from exhausting the memory.
            for count in (1..4096).take_while(|_| stream.write_all(&piece).is_ok()) {
                sent_max.fetch_max(count * piece.len(), SeqCst);
            }
        }
    });
    (url, most)
}

fn part_number(head: &str) -> Option<usize> {
    head.split_once("partNumber=")?
        .1
        .split('&')
        .next()?
        .parse()
        .ok()
}

pub fn count(heads: &Heads, part: &str) -> usize {
    heads
        .lock()
        .unwrap()
        .iter()
        .filter(|it| it.contains(part))
        .count()
}

/// A response that is valid for every request of an upload.
pub fn stored() -> (u16, String) {
    (
        200,
        "<R><UploadId>u</UploadId><ETag>e</ETag></R>".to_owned(),
    )
}

pub fn refusal(status: u16, code: &str) -> (u16, String) {
    (status, format!("<Error><Code>{code}</Code></Error>"))
}

pub fn upload(bucket: &Bucket, bytes: usize) -> Result<(), StoreError> {
    let mut upload = bucket.upload("a".to_owned());
    block_on(upload.write(vec![0_u8; bytes].into()))?;
    block_on(upload.finish())
}

/// All reads must succeed meanwhile.
pub fn read_until(bucket: &Bucket, is_done: impl Fn() -> bool) {
    for _ in 0..600 {
        read(bucket, "a", None).unwrap();
        if is_done() {
            return;
        }
        sleep(Duration::from_millis(100));
    }
    panic!("the credentials are not renewed");
}
