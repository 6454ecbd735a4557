use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread::JoinHandle;

use proptest::prelude::*;

use super::*;

/// The mock server's handler for one connection.
type Script = fn(TcpStream);

/// Starts a mock server that runs the next script for each connection.
fn serve(scripts: Vec<Script>) -> (String, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let thread = std::thread::spawn(move || {
        for script in scripts {
            script(listener.accept().unwrap().0);
        }
    });
    (address, thread)
}

/// Reads a request and returns its version.
fn read_request(stream: &mut TcpStream) -> i16 {
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).unwrap();
    i16::from_be_bytes([frame[2], frame[3]])
}

fn answer(stream: &mut TcpStream, correlation_id: i32, body: &[u8]) {
    let mut frame = (body.len() as u32 + 4).to_be_bytes().to_vec();
    frame.extend_from_slice(&correlation_id.to_be_bytes());
    frame.extend_from_slice(body);
    stream.write_all(&frame).unwrap();
}

/// ApiVersions 0: no error; Produce 3 to 9.
const OLD_VERSIONS: [u8; 12] = [0, 0, 0, 0, 0, 1, 0, 0, 0, 3, 0, 9];

fn connect(scripts: Vec<Script>) -> Result<Client, ClientError> {
    let (address, server) = serve(scripts);
    let client = Connector::default().connect(&address);
    server.join().unwrap();
    client
}

#[test]
fn the_highest_common_version_is_used() {
    let client = connect(vec![|mut stream| {
        assert_eq!(read_request(&mut stream), 3);
        answer(
            &mut stream,
            0,
            &[0, 0, 2, 0, 0, 0, 3, 0, 9, 0, 0, 0, 0, 0, 0],
        );
    }])
    .unwrap();
    assert_eq!(client.version(ApiKey::Produce, 3, 12).unwrap(), 9);
    assert_eq!(client.version(ApiKey::Produce, 3, 7).unwrap(), 7);
    let error = client.version(ApiKey::Produce, 10, 12).unwrap_err();
    assert!(error.to_string().contains("Produce in versions 3 to 9"));
    let error = client.version(ApiKey::Fetch, 4, 12).unwrap_err();
    assert!(error.to_string().contains("Fetch in no version"));
}

#[test]
fn api_versions_falls_back_to_version_0_if_unsupported() {
    let client = connect(vec![|mut stream| {
        assert_eq!(read_request(&mut stream), 3);
        answer(&mut stream, 0, &[0, 35, 0, 0, 0, 0]);
        assert_eq!(read_request(&mut stream), 0);
        answer(&mut stream, 1, &OLD_VERSIONS);
    }])
    .unwrap();
    assert_eq!(client.version(ApiKey::Produce, 3, 12).unwrap(), 9);
}

#[test]
fn api_versions_falls_back_to_version_0_after_a_disconnect() {
    let client = connect(vec![
        |mut stream| {
            read_request(&mut stream);
        },
        |mut stream| {
            assert_eq!(read_request(&mut stream), 0);
            answer(&mut stream, 1, &OLD_VERSIONS);
        },
    ])
    .unwrap();
    assert_eq!(client.version(ApiKey::Produce, 3, 12).unwrap(), 9);
}

#[test]
fn a_server_that_is_not_kafka_gives_a_one_line_error() {
    let cases: [(&str, Script); 4] = [
        ("announced a response of 1213486160 bytes", |mut stream| {
            read_request(&mut stream);
            stream.write_all(b"HTTP/1.1 400 Bad Request").unwrap();
        }),
        ("announced a response of -1 bytes", |mut stream| {
            read_request(&mut stream);
            stream.write_all(&[0xff; 4]).unwrap();
        }),
        ("a request that was not asked", |mut stream| {
            read_request(&mut stream);
            answer(&mut stream, 9, &OLD_VERSIONS);
        }),
        ("to ApiVersions is unreadable", |mut stream| {
            read_request(&mut stream);
            answer(&mut stream, 0, &[0, 0, 0xff, 0xff, 0xff, 0xff, 0x0f]);
        }),
    ];
    for (wanted, script) in cases {
        let text = connect(vec![script]).unwrap_err().to_string();
        assert!(text.contains(wanted), "{text}");
        assert!(!text.contains('\n'), "{text}");
    }
}

#[test]
fn a_connect_error_says_how_to_start_a_broker() {
    let free = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let error = Connector::default().connect(&free.to_string()).unwrap_err();
    assert_eq!(
        error.to_string(),
        format!(
            "cannot connect to {free}: connection refused; start the broker with `ringmain serve`"
        )
    );
    let error = Connector::default().connect("localhost").unwrap_err();
    assert!(error.to_string().contains("HOST:PORT"), "{error}");
}

#[test]
fn an_unresponsive_broker_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let options = ConnectOptions {
        timeout: Duration::from_millis(50),
        ..ConnectOptions::default()
    };
    let address = listener.local_addr().unwrap().to_string();
    let error = Connector::plaintext(&options)
        .connect(&address)
        .unwrap_err();
    assert!(matches!(error, ClientError::Timeout { .. }), "{error}");
}

proptest! {
    #[test]
    fn no_bytes_make_the_reader_of_versions_panic(body: Vec<u8>, version in 0_i16..=4) {
        let _ = read_api_versions(&body, version);
    }
}

#[test]
fn a_throttle_time_does_not_count_towards_the_timeout() {
    const THROTTLE_MS: u16 = 2_000;
    let (address, server) = serve(vec![|mut stream| {
        read_request(&mut stream);
        answer(&mut stream, 0, &[0, 35, 0, 0, 0, 0]);
        read_request(&mut stream);
        answer(&mut stream, 1, &OLD_VERSIONS);
        read_request(&mut stream);
        answer(&mut stream, 2, &i32::from(THROTTLE_MS).to_be_bytes());
        std::thread::sleep(Duration::from_millis(THROTTLE_MS.into()));
        read_request(&mut stream);
        answer(&mut stream, 3, &[0; 4]);
    }]);
    let mut client = Connector::default().connect(&address).unwrap();
    let request = kafka_protocol::messages::FetchRequest::default();
    client.call(ApiKey::Fetch, 4, &request).unwrap();
    assert!(client.throttled_until().is_some());
    client
        .set_read_timeout(Duration::from_millis(1_500))
        .unwrap();
    client.call(ApiKey::Fetch, 4, &request).unwrap();
    assert_eq!(client.throttled_until(), None);
    server.join().unwrap();
}
