use std::io::Read;
use std::net::TcpStream;
use std::path::Path;
use std::sync::mpsc;

use super::*;
use crate::net::unsent::CoreUnsent;
use ringmain_base::limits::{FETCH_BYTES_SCARCE, READ_AHEAD_BYTES_MAX, READS_PER_REPLY_MAX};
use ringmain_io::disk::{Disk, OpenMode};
use ringmain_io::executor::testing::{on_an_executor, wait_until};
use ringmain_io::executor::{spawn_local, yield_now};
use ringmain_io::pipe::Pipe;
use ringmain_io::real_disk::{RealDisk, RealFile, RealShared};
use ringmain_io::ring;
use ringmain_io::socket::{BoundListener, probe_address};

const FILE_BYTES: u64 = 4 << 20;
const KIB: u64 = 1 << 10;

type Pieces = Vec<Extent<RealShared>>;

fn contents() -> Vec<u8> {
    let byte = |at: u32| (at.wrapping_mul(2_654_435_761) >> 13) as u8;
    (0..FILE_BYTES as u32).map(byte).collect()
}

async fn open(dir: &Path, name: &str) -> RealShared {
    let path = dir.join(name);
    std::fs::write(&path, contents()).unwrap();
    let disk = RealDisk::default();
    let file = disk.open(&path, OpenMode::Existing).await.unwrap();
    file.share().unwrap()
}

pub(crate) fn range(file: &RealShared, position: u64, len: u64) -> Extent<RealShared> {
    Extent::File {
        file: file.clone(),
        position,
        len,
    }
}

pub(crate) fn memory(len: usize) -> Extent<RealShared> {
    Extent::Memory(vec![len as u8; len].into())
}

/// Ranges of `len` bytes all over a file, with a header before every fourth.
fn scattered(file: &RealShared, count: u64, len: u64) -> Pieces {
    let mut pieces = Vec::new();
    for number in 0..count {
        pieces.extend((number % 4 == 0).then(|| memory(40)));
        pieces.push(range(file, number * 1_000_003 % (FILE_BYTES - len), len));
    }
    pieces
}

fn bytes_of(pieces: &Pieces) -> Vec<u8> {
    let (contents, mut all) = (contents(), Vec::new());
    for piece in pieces {
        all.extend_from_slice(match piece {
            Extent::Memory(bytes) => bytes,
            Extent::File { position, len, .. } => &contents[*position as usize..][..*len as usize],
        });
    }
    all
}

pub(crate) async fn connect() -> (Transport, TcpStream) {
    let address = probe_address("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = BoundListener::bind(address).unwrap();
    let listener = listener.into_listener().unwrap();
    let client = TcpStream::connect(address).unwrap();
    let socket = listener.accept().await.unwrap();
    (Transport::plain(Rc::new(socket)), client)
}

/// Reads to the end of the stream on a thread.
pub(crate) fn receive(mut client: TcpStream) -> impl Future<Output = Vec<u8>> {
    let (sender, received) = mpsc::channel();
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        client.read_to_end(&mut bytes).unwrap();
        sender.send(bytes)
    });
    async move {
        let mut bytes = None;
        wait_until("the stream ends", || {
            bytes = received.try_recv().ok();
            bytes.is_some()
        })
        .await;
        bytes.unwrap()
    }
}

async fn assert_arrives(pieces: Pieces, core: CoreUnsent) -> SentBytes {
    let (transport, client) = connect().await;
    let (expected, received) = (bytes_of(&pieces), receive(client));
    let connection = ConnectionUnsent::new(Rc::new(core));
    let charge = connection.charge();
    let sent = send_to_client::<RealFile>(&transport, Reply::new(pieces), &charge, None).await;
    assert_eq!(connection.held_bytes(), 0);
    transport.shutdown();
    assert!(received.await == expected, "the contents differ");
    sent.unwrap()
}

#[test]
fn any_mixture_of_pieces_arrives_in_order_with_and_without_pipes_and_memory() {
    on_an_executor(|dir| async move {
        let file = open(&dir, "runs").await;
        let mut pieces = vec![range(&file, 7, 0), memory(0), range(&file, 1, 3000 * KIB)];
        pieces.extend(scattered(&file, 300, 16 * KIB));
        pieces.extend([memory(20_000), range(&file, 4095, 256 * KIB)]);
        pieces.extend(scattered(&file, 200, 1));
        pieces.extend((0..100).map(|_| memory(17_000)));
        pieces.extend(scattered(&file, 30, 100 * KIB));
        pieces.push(range(&file, FILE_BYTES - 1, 1));
        let (long, short) = (3256 * KIB, (300 * 16 + 30 * 100) * KIB + 201);
        for core_bytes_max in [1, 1 << 30] {
            let sent = assert_arrives(pieces.clone(), CoreUnsent::new(core_bytes_max)).await;
            assert_eq!(sent.spliced + sent.read, long + short);
            assert!(sent.read >= short);
            let _taken: Vec<_> = std::iter::from_fn(Pipe::take).collect();
            let sent = assert_arrives(pieces.clone(), CoreUnsent::new(core_bytes_max)).await;
            assert_eq!((sent.spliced, sent.read), (0, long + short));
        }
    });
}

#[test]
fn short_ranges_are_spliced_only_from_segments() {
    on_an_executor(|dir| async move {
        let (a, b) = (open(&dir, "a").await, open(&dir, "b").await);
        let kib = |file, len| range(file, 0, len * KIB);
        let table: [(&str, Pieces, &[usize]); 5] = [
            ("small", vec![kib(&a, 63)], &[]),
            (
                "segments",
                vec![kib(&a, 64), memory(9), kib(&b, 64)],
                &[0, 2],
            ),
            ("one file", vec![kib(&a, 99), memory(9), kib(&a, 99)], &[]),
            ("runs", vec![kib(&a, 8), kib(&b, 255)], &[]),
            ("a long run", vec![kib(&a, 99), kib(&a, 256)], &[1]),
        ];
        for (name, pieces, expected) in table {
            let chosen = choose_spliced::<RealFile>(&pieces);
            let chosen: Vec<_> = chosen.iter().map(|(at, _)| *at).collect();
            assert_eq!(chosen, expected, "{name}");
        }
    });
}

#[test]
fn reads_of_runs_are_in_flight_together() {
    on_an_executor(|dir| async move {
        let pieces = scattered(&open(&dir, "runs").await, 200, 16 * KIB);
        let charge = ConnectionUnsent::new(Rc::default()).charge();
        let ring = ring::current().unwrap();
        let ranges = FileRange::<RealFile>::all(&pieces).map(|it| it.1);
        let mut reads = ReadAhead::new(ranges.collect(), &charge, None);
        reads.start_reads().unwrap();
        let mut in_flight_max = ring.in_flight();
        for _ in 0..10 {
            yield_now().await;
            in_flight_max = in_flight_max.max(ring.in_flight());
        }
        assert_eq!(in_flight_max, READS_PER_REPLY_MAX);
    });
}

#[test]
fn a_client_that_does_not_read_holds_one_window_and_no_place_in_the_ring() {
    on_an_executor(|dir| async move {
        let pieces = scattered(&open(&dir, "runs").await, 1000, 50 * KIB);
        for (core_bytes_max, window) in [(1 << 30, READ_AHEAD_BYTES_MAX), (1, FETCH_BYTES_SCARCE)] {
            let (transport, client) = connect().await;
            let connection = ConnectionUnsent::new(Rc::new(CoreUnsent::new(core_bytes_max)));
            let (pieces, charge) = (pieces.clone(), connection.charge());
            let sending = spawn_local(async move {
                let sent =
                    send_to_client::<RealFile>(&transport, Reply::new(pieces), &charge, None).await;
                (sent, charge)
            });
            let ring = ring::current().unwrap();
            let mut quiet_looks = 0;
            wait_until("the response waits for the socket", || {
                assert!(connection.held_bytes() <= window);
                let is_quiet = ring.in_flight() == 0 && connection.held_bytes() > window / 2;
                quiet_looks = if is_quiet { quiet_looks + 1 } else { 0 };
                quiet_looks == 10
            })
            .await;
            drop(client);
            let (sent, _charge) = sending.await;
            assert!(sent.is_err());
            assert_eq!(connection.held_bytes(), 0);
        }
    });
}

#[test]
fn the_next_response_takes_what_was_read_ahead_for_its_own_file_only() {
    on_an_executor(|dir| async move {
        let (a, b) = (open(&dir, "a").await, open(&dir, "b").await);
        let (transport, client) = connect().await;
        let (core, received) = (Rc::new(CoreUnsent::default()), receive(client));
        let connection = ConnectionUnsent::new(Rc::clone(&core));
        let charge = connection.charge();
        let prefetch = Prefetch::<RealFile>::new(&charge);
        let mut expected = Vec::new();
        // The range to send, the predicted next ranges, and the expected number of prefetched bytes.
        for (sent, next, prefetched) in [
            ((&a, 0, 9), vec![range(&a, 1_001, 50 * KIB)], 0),
            ((&b, 1_001, 9), vec![], 0),
            (
                (&a, 2_000, 60 * KIB),
                vec![range(&a, FILE_BYTES - 5, KIB)],
                50 * KIB - 999,
            ),
            ((&a, FILE_BYTES - 5, 5), vec![range(&b, 0, 900 * KIB)], 5),
        ] {
            let pieces = vec![memory(7), range(sent.0, sent.1, sent.2)];
            expected.extend(bytes_of(&pieces));
            let reply = Reply {
                next,
                ..Reply::new(pieces)
            };
            let sending = send_to_client(&transport, reply, &charge, Some(&prefetch));
            assert_eq!(sending.await.unwrap().prefetched, prefetched);
            assert_eq!(connection.held_bytes(), 0);
        }
        assert_eq!(core.held_bytes() as u64, 900 * KIB);
        wait_until("unused reads are dropped", || core.held_bytes() == 0).await;
        transport.shutdown();
        assert!(received.await == expected, "the contents differ");
    });
}

#[test]
fn a_range_beyond_the_end_of_its_file_is_an_error() {
    on_an_executor(|dir| async move {
        let pieces = vec![range(&open(&dir, "runs").await, FILE_BYTES - 10, 11)];
        let (transport, _client) = connect().await;
        let sent = send_to_peer::<RealFile>(&transport, Reply::new(pieces)).await;
        assert_eq!(sent.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    });
}
