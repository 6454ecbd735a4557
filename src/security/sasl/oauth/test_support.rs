//! An OAuth issuer for tests: signing keys, and an HTTP server on loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

pub(crate) fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

type Sign = Box<dyn Fn(&[u8]) -> signature::Signature>;

pub(crate) struct SigningKey {
    pub jwk: Value,
    pub header: Value,
    sign: Sign,
}

impl SigningKey {
    pub fn new(algorithm: &str, id: &str) -> Self {
        let header = json!({"alg": algorithm, "kid": id});
        let (curve, parameters) = match algorithm {
            "ES256" => ("P-256", &signature::ECDSA_P256_SHA256_FIXED_SIGNING),
            "ES384" => ("P-384", &signature::ECDSA_P384_SHA384_FIXED_SIGNING),
            _ => {
                let pair =
                    Ed25519KeyPair::from_seed_unchecked(&rand::random::<[u8; 32]>()).unwrap();
                let jwk = json!({"kid": id, "kty": "OKP", "crv": "Ed25519", "x": encode(pair.public_key())});
                let sign = Box::new(move |message: &[u8]| pair.sign(message));
                return Self { jwk, header, sign };
            }
        };
        let random = SystemRandom::new();
        let document = EcdsaKeyPair::generate_pkcs8(parameters, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(parameters, document.as_ref(), &random).unwrap();
        let point = &pair.public_key().as_ref()[1..];
        let (x, y) = point.split_at(point.len() / 2);
        let jwk = json!({"kid": id, "kty": "EC", "crv": curve, "x": encode(x), "y": encode(y)});
        let sign = Box::new(move |message: &[u8]| pair.sign(&random, message).unwrap());
        Self { jwk, header, sign }
    }

    pub fn key_set(&self) -> String {
        json!({"keys": [self.jwk]}).to_string()
    }

    pub fn sign(&self, claims: &Value) -> String {
        let message = format!(
            "{}.{}",
            encode(self.header.to_string()),
            encode(claims.to_string())
        );
        format!("{message}.{}", encode((self.sign)(message.as_bytes())))
    }

    /// For `alice`, until the year 3000.
    pub fn token(&self) -> String {
        self.sign(&json!({"sub": "alice", "exp": 32_503_680_000_u64}))
    }
}

#[derive(Default)]
struct State {
    /// Used in order; the last one repeats. The text of a redirect is its `Location`.
    responses: Vec<(u16, String)>,
    requests: Vec<String>,
    is_stopped: bool,
}

pub(crate) struct MockHttp {
    address: SocketAddr,
    scheme: &'static str,
    state: Arc<Mutex<State>>,
}

impl MockHttp {
    pub fn start(responses: &[(u16, &str)]) -> Self {
        Self::start_with(None, responses)
    }

    pub fn start_with(tls: Option<Arc<ServerConfig>>, responses: &[(u16, &str)]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Self {
            address: listener.local_addr().unwrap(),
            scheme: if tls.is_some() { "https" } else { "http" },
            state: Arc::default(),
        };
        server.respond(responses);
        let state = server.state.clone();
        thread::spawn(move || {
            for stream in listener.incoming() {
                if state.lock().unwrap().is_stopped {
                    return;
                }
                let _ = stream.and_then(|stream| match tls.clone().map(ServerConnection::new) {
                    Some(tls) => serve(StreamOwned::new(tls.unwrap(), stream), &state),
                    None => serve(stream, &state),
                });
            }
        });
        server
    }

    pub fn url(&self) -> String {
        format!("{}://{}/", self.scheme, self.address)
    }

    pub fn respond(&self, responses: &[(u16, &str)]) {
        let responses = responses
            .iter()
            .map(|(status, body)| (*status, (*body).to_owned()));
        self.state.lock().unwrap().responses = responses.collect();
    }

    pub fn requests(&self) -> Vec<String> {
        self.state.lock().unwrap().requests.clone()
    }
}

impl Drop for MockHttp {
    fn drop(&mut self) {
        self.state.lock().unwrap().is_stopped = true;
        let _ = TcpStream::connect(self.address);
    }
}

fn serve(mut stream: impl Read + Write, state: &Mutex<State>) -> std::io::Result<()> {
    let mut reader = BufReader::new(&mut stream);
    let mut request = String::new();
    while reader.read_line(&mut request)? > 2 {}
    let length = request
        .lines()
        .find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
    reader
        .take(length.unwrap_or(0))
        .read_to_string(&mut request)?;
    let mut state = state.lock().unwrap();
    state.requests.push(request);
    let (status, body) = match state.responses.len() {
        1 => state.responses[0].clone(),
        _ => state.responses.remove(0),
    };
    drop(state);
    let location = match status {
        300..400 if !body.is_empty() => format!("Location: {body}\r\n"),
        _ => String::new(),
    };
    let response = format!(
        "HTTP/1.1 {status} X\r\n{location}Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(response.as_bytes())
}
