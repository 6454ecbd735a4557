//! An S3 server in memory, with the restrictions of real stores that MinIO lacks. It checks no signatures, has no multipart
//! uploads, and answers 403 for an absent key, as Ceph can.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::spawn;

use jiff::Timestamp;

use super::object_store::ObjectStore;

/// The prefix of all keys, as [`ObjectStore::configure`] sets it.
const PREFIX: &str = "some/prefix/";

#[derive(Default)]
pub struct Bucket {
    objects: BTreeMap<String, Object>,
    /// The number of versions of each key, including delete markers.
    pub versions: BTreeMap<String, usize>,
    pub versions_max: Option<usize>,
    pub refused_writes: usize,
    pub disabled_kms_key: Option<String>,
}

struct Object {
    bytes: Vec<u8>,
    modified: Timestamp,
    kms_key: Option<String>,
}

pub struct MockS3 {
    pub store: ObjectStore,
    pub bucket: Arc<Mutex<Bucket>>,
}

impl MockS3 {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let store = ObjectStore::served_at(listener.local_addr().unwrap().to_string());
        let bucket = Arc::<Mutex<Bucket>>::default();
        let shared = Arc::clone(&bucket);
        spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let bucket = Arc::clone(&shared);
                spawn(move || serve(&stream, &bucket));
            }
        });
        Self { store, bucket }
    }

    pub fn bucket(&self) -> MutexGuard<'_, Bucket> {
        self.bucket.lock().unwrap()
    }
}

fn serve(mut stream: &TcpStream, bucket: &Mutex<Bucket>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let lines = (&mut reader).lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|it| !it.is_empty()));
    let length = header(&head, "content-length").map_or(0, |it| it.parse().unwrap());
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    let (status, headers, body) = bucket.lock().unwrap().respond(&head, body);
    let length = body.len();
    let head = format!(
        "HTTP/1.1 {status} -\r\nconnection: close\r\netag: e\r\n{headers}content-length: {length}\r\n\r\n"
    );
    stream.write_all(&[head.into_bytes(), body].concat())
}

fn header<'a>(head: &'a [String], name: &str) -> Option<&'a str> {
    (head.iter()).find_map(|it| it.strip_prefix(name)?.strip_prefix(": "))
}

/// The status, further headers and the body.
type Response = (u16, String, Vec<u8>);

fn plain(status: u16, body: impl Into<Vec<u8>>) -> Response {
    (status, String::new(), body.into())
}

fn refusal(status: u16, code: &str) -> Response {
    plain(status, format!("<Error><Code>{code}</Code></Error>"))
}

impl Bucket {
    pub fn keys(&self, part: &str) -> Vec<String> {
        let keys = self.objects.keys().filter(|it| it.contains(part));
        keys.cloned().collect()
    }

    /// Whether an object with `part` in its key has `text`.
    pub fn has_text(&self, part: &str, text: &str) -> bool {
        let has_text =
            |key: &String| String::from_utf8_lossy(&self.objects[key].bytes).contains(text);
        self.keys(part).iter().any(has_text)
    }

    pub fn insert(&mut self, key: &str, bytes: Vec<u8>, kms_key: Option<&str>) {
        let object = Object {
            bytes,
            modified: Timestamp::now(),
            kms_key: kms_key.map(str::to_owned),
        };
        self.objects.insert(key.to_owned(), object);
    }

    pub fn encrypt(&mut self, key: &str, kms_key: &str) {
        self.objects.get_mut(key).unwrap().kms_key = Some(kms_key.to_owned());
    }

    pub fn delete_all_versions(&mut self, key: &str) {
        self.objects.remove(key);
        self.versions.remove(key);
    }

    fn respond(&mut self, head: &[String], body: Vec<u8>) -> Response {
        let mut words = head.first().map_or("", String::as_str).split(' ');
        let method = words.next().unwrap_or_default();
        let target = words.next().unwrap_or_default().replace("%2F", "/");
        let rest = target.split_once(PREFIX).map_or("", |it| it.1);
        let key = rest.split('&').next().unwrap();
        match method {
            "GET" if target.contains("list-type") => self.list(key),
            "GET" => self.get(key, header(head, "range")),
            "PUT" | "DELETE" if !self.add_version(key) => refusal(403, "TooManyVersions"),
            "PUT" => {
                let kms_key = header(head, "x-amz-server-side-encryption-aws-kms-key-id");
                self.insert(key, body, kms_key);
                plain(200, "")
            }
            "DELETE" => {
                self.objects.remove(key);
                plain(204, "")
            }
            _ => refusal(405, "MethodNotAllowed"),
        }
    }

    fn add_version(&mut self, key: &str) -> bool {
        let count = self.versions.entry(key.to_owned()).or_default();
        let has_room = self.versions_max.is_none_or(|max| *count < max);
        *count += usize::from(has_room);
        self.refused_writes += usize::from(!has_room);
        has_room
    }

    fn list(&self, prefix: &str) -> Response {
        let mut xml = String::new();
        for (key, it) in self.objects.iter().filter(|it| it.0.starts_with(prefix)) {
            xml += &format!(
                "<Contents><Key>{PREFIX}{key}</Key><Size>{}</Size><LastModified>{:.0}</LastModified></Contents>",
                it.bytes.len(),
                it.modified
            );
        }
        plain(200, format!("<ListBucketResult>{xml}</ListBucketResult>"))
    }

    fn get(&self, key: &str, range: Option<&str>) -> Response {
        let Some(Object { bytes, kms_key, .. }) = self.objects.get(key) else {
            return refusal(403, "AccessDenied");
        };
        if kms_key.is_some() && *kms_key == self.disabled_kms_key {
            return refusal(400, "KMS.DisabledException");
        }
        let Some((first, last)) = range.and_then(|it| it.strip_prefix("bytes=")?.split_once('-'))
        else {
            return plain(200, bytes.clone());
        };
        let [first, last] = [first, last].map(|it| it.parse::<usize>().unwrap());
        let headers = format!("content-range: bytes {first}-{last}/{}\r\n", bytes.len());
        (206, headers, bytes[first..=last].to_vec())
    }
}
