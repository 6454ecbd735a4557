//! The S3 client, from its settings on, against mocks on loopback.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::{sleep, spawn};
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::block_on;

use super::Bucket;
use super::upload::PART_BYTES;
use crate::inspect::{Listing, newest_manifest};
use crate::store::{Store, StoreError, Upload};
use crate::tests::{STAMP, open, place, read};
use ringmain_config::layers::{BrokerSettings, Entries};
use ringmain_config::tier::{URL, location};

const KEYS: &str = "access.key.id=the-id secret.access.key=hunter2";
/// In place of a status: the mock sends nothing.
const SILENCE: u16 = 0;

/// The heads of the requests that a mock has got. A POST has its body too.
type Heads = Arc<Mutex<Vec<String>>>;

/// An HTTP server. `respond` gets a request's head and number. The key `slow` trickles in both directions.
fn mock(respond: impl Fn(&str, usize) -> (u16, String) + Send + Sync + 'static) -> (String, Heads) {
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
    let pause = Duration::from_millis(if head.contains("/slow ") { 8 } else { 0 });
    let length = head
        .lines()
        .find_map(|it| it.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
    for chunk in body.chunks_mut(64 << 10) {
        reader.read_exact(chunk)?;
        sleep(pause);
    }
    if head.starts_with("POST") {
        head = format!("{head}\n{}", String::from_utf8_lossy(&body));
    }
    let (status, body) = respond(&head);
    if status == SILENCE {
        return reader.read_exact(&mut [0]);
    }
    let (length, part) = (body.len(), part_number(&head).unwrap_or(0));
    write!(
        stream,
        "HTTP/1.1 {status} -\r\nconnection: close\r\nlocation: /moved\r\netag: e{part}\r\ncontent-length: {length}\r\n\r\n"
    )?;
    for chunk in body.as_bytes().chunks(1 << 10) {
        stream.write_all(chunk)?;
        sleep(pause);
    }
    Ok(())
}

fn part_number(head: &str) -> Option<usize> {
    head.split_once("partNumber=")?
        .1
        .split('&')
        .next()?
        .parse()
        .ok()
}

fn count(heads: &Heads, part: &str) -> usize {
    heads
        .lock()
        .unwrap()
        .iter()
        .filter(|it| it.contains(part))
        .count()
}

/// `settings` lack their prefix `ringmain.tier.s3.`.
fn s3(endpoint: &str, settings: &str) -> Bucket {
    let mut entries = Entries::new();
    entries.insert(URL.to_owned(), "s3://bucket/prefix".into());
    for pair in format!("endpoint={endpoint} {settings}").split(' ') {
        let (key, value) = pair.split_once('=').unwrap();
        entries.insert(format!("ringmain.tier.s3.{key}"), value.into());
    }
    open(
        location(&BrokerSettings::from_static(entries))
            .unwrap()
            .unwrap(),
    )
}

/// A response that is valid for every request of an upload.
fn stored() -> (u16, String) {
    (
        200,
        "<R><UploadId>u</UploadId><ETag>e</ETag></R>".to_owned(),
    )
}

fn refusal(status: u16, code: &str) -> (u16, String) {
    (status, format!("<Error><Code>{code}</Code></Error>"))
}

fn upload(bucket: &Bucket, bytes: usize) -> Result<(), StoreError> {
    let mut upload = bucket.upload("a".to_owned());
    block_on(upload.write(vec![0_u8; bytes].into()))?;
    block_on(upload.finish())
}

/// All reads must succeed meanwhile.
fn read_until(bucket: &Bucket, is_done: impl Fn() -> bool) {
    for _ in 0..600 {
        read(bucket, "a", None).unwrap();
        if is_done() {
            return;
        }
        sleep(Duration::from_millis(100));
    }
    panic!("the credentials are not renewed");
}

fn page(key: &str, token: &str) -> (u16, String) {
    let contents = format!(
        "<Contents><Key>prefix/{key}</Key><Size>3</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
    );
    (
        200,
        format!("<ListBucketResult>{contents}{token}</ListBucketResult>"),
    )
}

#[test]
fn a_listing_outlasts_throttling_and_takes_all_pages() {
    let (url, heads) = mock(
        |head, number| match head.contains("continuation-token=more") {
            _ if number == 0 => (503, "<Error><Code>SlowDown</Code></Error>".to_owned()),
            false => page("t/a", "<NextContinuationToken>more</NextContinuationToken>"),
            true => page("t/b", ""),
        },
    );
    let listed = block_on(s3(&url, KEYS).list("t".to_owned())).unwrap();
    assert_eq!(
        Vec::from_iter(listed.iter().map(|it| &it.key)),
        ["t/a", "t/b"]
    );
    let heads = heads.lock().unwrap();
    assert!(
        heads
            .iter()
            .all(|it| it.contains("prefix=prefix%2Ft%2F") && it.contains("the-id/"))
    );
}

#[test]
fn a_refusal_is_named_without_the_rest_of_its_body() {
    let (url, _) = mock(|head, _| {
        match head.contains("/denied") {
        true => (403, "<Error><Code>SignatureDoesNotMatch</Code><Message>not hunter2</Message><StringToSign>private</StringToSign></Error>".to_owned()),
        false if head.contains("/absent") => (404, "<Error><Code>NoSuchKey</Code></Error>".to_owned()),
        false => (404, "<Error><Code>NoSuchBucket</Code></Error>".to_owned()),
    }
    });
    let bucket = s3(&url, KEYS);
    let error = |key| read(&bucket, key, None).unwrap_err().to_string();
    let denied = error("denied");
    assert!(
        denied.contains("SignatureDoesNotMatch") && denied.contains("check the credentials"),
        "{denied}"
    );
    assert!(
        !denied.contains("hunter2") && !denied.contains("private"),
        "{denied}"
    );
    assert_eq!(error("absent"), "the object absent is missing");
    assert!(error("other").contains("create the bucket"));
}

#[test]
fn an_instance_role_comes_from_the_address_that_the_setting_names() {
    let (metadata_url, asked) = mock(|head, _| {
        let role = r#"{"AccessKeyId":"role-id","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z"}"#;
        let body = match head.contains("security-credentials/the-role") {
            true => role,
            false => "the-role",
        };
        (200, body.to_owned())
    });
    let (url, heads) = mock(|_, _| page("t/a", ""));
    let bucket = s3(&url, &format!("instance.metadata.url={metadata_url}"));
    assert!(asked.lock().unwrap().is_empty());
    assert_eq!(block_on(bucket.list("t".to_owned())).unwrap().len(), 1);
    assert!(asked.lock().unwrap()[0].starts_with("PUT /latest/api/token"));
    assert!(heads.lock().unwrap()[0].contains("role-id/"));
}

#[test]
fn a_redirect_is_not_followed() {
    let (url, heads) = mock(|_, _| (307, String::new()));
    let found = read(&s3(&url, KEYS), "a", None);
    assert!(
        matches!(found, Err(StoreError::Unavailable(_))),
        "{found:?}"
    );
    assert!(
        heads
            .lock()
            .unwrap()
            .iter()
            .all(|it| !it.contains("/moved"))
    );
}

#[test]
fn a_failed_part_or_completion_is_all_that_is_sent_again() {
    let (url, heads) = mock(|_, number| match number {
        // More failures than the library retries, and then one that it does not retry at all.
        2..=5 => refusal(503, "SlowDown"),
        6 | 9 => refusal(400, "ExpiredToken"),
        _ => stored(),
    });
    upload(&s3(&url, KEYS), 2 * PART_BYTES + 1).unwrap();
    let requests = [
        "?uploads",
        "partNumber=1",
        "partNumber=2",
        "partNumber=3",
        "<ETag>e3",
        "DELETE",
    ];
    assert_eq!(requests.map(|it| count(&heads, it)), [1, 1, 6, 1, 2, 0]);
}

#[test]
fn an_upload_that_the_store_has_forgotten_counts_only_if_its_object_is_whole() {
    for bytes in [PART_BYTES, 1] {
        let (url, _) = mock(move |head, number| match number {
            0 | 1 => stored(),
            _ if head.starts_with("HEAD") => (200, "x".repeat(bytes)),
            _ => refusal(404, "NoSuchUpload"),
        });
        assert_eq!(
            upload(&s3(&url, KEYS), PART_BYTES).is_ok(),
            bytes == PART_BYTES
        );
    }
}

#[test]
#[ignore = "gate"]
fn a_request_times_out_only_when_it_is_silent() {
    // Each transfer has one attempt, so that no retry hides a timeout.
    let (url, heads) = mock(|_, number| match number {
        0 => stored(),
        1 => (200, "x".repeat(400 << 10)),
        _ => (SILENCE, String::new()),
    });
    // Each transfer takes at least 3.2 s.
    let bucket = s3(&url, &format!("{KEYS} request.timeout.ms=2000"));
    block_on(bucket.put("slow".to_owned(), vec![0_u8; 25 << 20].into())).unwrap();
    assert_eq!(read(&bucket, "slow", None).unwrap().len(), 400 << 10);
    assert_eq!([count(&heads, "PUT "), count(&heads, "GET ")], [1, 1]);
    let bucket = s3(&url, &format!("{KEYS} request.timeout.ms=100"));
    let error = upload(&bucket, 1).unwrap_err().to_string();
    assert!(error.contains("no byte was sent or received"), "{error}");
}

#[test]
fn a_store_that_takes_one_upload_at_a_time_causes_few_failed_uploads() {
    let active = AtomicUsize::new(0);
    let (url, heads) = mock(move |_, _| {
        let others = active.fetch_add(1, SeqCst);
        sleep(Duration::from_millis(20));
        active.fetch_sub(1, SeqCst);
        if others == 0 {
            stored()
        } else {
            refusal(503, "SlowDown")
        }
    });
    let (bucket, bytes) = (s3(&url, KEYS), Bytes::from(vec![0_u8; 100_000]));
    let puts = (0..24).map(|it| bucket.put_with_retries(format!("{it}"), bytes.clone()));
    block_on(futures_util::future::try_join_all(puts)).unwrap();
    let sent = count(&heads, "PUT");
    assert!(sent <= 2 * 24, "{sent}");
}

#[test]
fn an_object_is_denied_only_while_the_credentials_work() {
    for (status, code, can_list) in [
        (403, "AccessDenied", true),
        (400, "KMS.DisabledException", true),
        (403, "AccessDenied", false),
    ] {
        let (url, _) = mock(
            move |head, _| match can_list && head.contains("list-type") {
                true => page("t/a", ""),
                false => refusal(status, code),
            },
        );
        match (read(&s3(&url, KEYS), "t/a", None), can_list) {
            (Err(StoreError::Denied { .. }), true) | (Err(StoreError::Unavailable(_)), false) => {}
            found => panic!("{code}: {found:?}"),
        }
    }
}

#[test]
fn an_optional_object_that_is_denied_and_not_listed_is_absent() {
    let (url, _) = mock(|head, _| match head.contains("list-type") {
        true => page("t/a", ""),
        false => refusal(403, "AccessDenied"),
    });
    let bucket = s3(&url, KEYS);
    let get = |key: &str| block_on(bucket.get_optional(key.to_owned(), Ok));
    assert_eq!(get("t/b"), Ok(None));
    assert!(matches!(get("t/a"), Err(StoreError::Denied { .. })));
}

#[test]
fn a_denied_read_lists_one_page_of_a_large_folder() {
    let (url, heads) = mock(|head, _| match head.contains("list-type") {
        true if head.contains("continuation-token") => page("t/b", ""),
        true => page("t/a", "<NextContinuationToken>more</NextContinuationToken>"),
        false => refusal(403, "AccessDenied"),
    });
    let found = read(&s3(&url, KEYS), "t/a", None);
    assert!(matches!(found, Err(StoreError::Denied { .. })), "{found:?}");
    assert_eq!(count(&heads, "list-type"), 1);
}

#[test]
fn a_denied_manifest_is_skipped_only_up_to_the_committed_one() {
    let (url, _) = mock(|head, _| match head.contains("list-type") {
        true => page("t/a", ""),
        false => refusal(403, "AccessDenied"),
    });
    let (bucket, place) = (s3(&url, KEYS), place());
    let listing = Listing([(place.manifest_key(STAMP), 1)].into());
    let newest = |committed| block_on(newest_manifest(&bucket, &place, &listing, committed));
    assert_eq!(newest(Some(STAMP)), Ok(None));
    assert!(matches!(newest(None), Err(StoreError::Denied { .. })));
}

#[test]
fn a_protected_object_does_not_block_other_deletions() {
    let (url, heads) = mock(|head, _| match head.contains("/t/0 ") {
        true => refusal(403, "AccessDenied"),
        false => stored(),
    });
    let keys = Vec::from_iter((0..30).map(|it| format!("t/{it}")));
    assert!(block_on(s3(&url, KEYS).delete(keys)).is_err());
    assert_eq!(count(&heads, "DELETE"), 30);
}

#[test]
fn uploads_have_the_headers_that_the_settings_name() {
    let headers = [
        "security-token: t0",
        "encryption: aws:kms",
        "kms-key-id: k",
        "encryption: AES256",
        "checksum-sha256: ",
        "checksum-crc64nvme: ",
    ];
    for (settings, expected) in [
        ("", [0; 6]),
        (
            " session.token=t0 sse=aws:kms sse.kms.key.id=k checksum.algorithm=SHA256",
            [4, 2, 2, 0, 2, 0],
        ),
        (
            " sse=AES256 checksum.algorithm=crc64nvme",
            [0, 0, 0, 2, 0, 2],
        ),
    ] {
        let (url, heads) = mock(|_, _| stored());
        let bucket = s3(&url, &format!("{KEYS}{settings}"));
        upload(&bucket, 1).unwrap();
        upload(&bucket, PART_BYTES).unwrap();
        assert_eq!(headers.map(|it| count(&heads, it)), expected, "{settings}");
    }
}

#[test]
fn a_credentials_file_is_followed_without_a_restart() {
    let (file, (url, heads)) = (
        tempfile::NamedTempFile::new().unwrap(),
        mock(|_, _| stored()),
    );
    let bucket = s3(
        &url,
        &format!(
            "credentials.file={} credentials.profile=p",
            file.path().display()
        ),
    );
    for id in ["first", "second"] {
        let text = format!(
            "\u{feff}[p]\r\naws_access_key_id = {id}\r\naws_secret_access_key = hunter2\r\n"
        );
        fs::write(file.path(), text).unwrap();
        read_until(&bucket, || count(&heads, &format!("Credential={id}/")) > 0);
    }
}

/// The first keys need renewal at once, the second request fails, and the next keys stay valid.
fn issuer(head: &str, number: usize) -> (u16, String) {
    let expiry = match number {
        0 => "2001-01-01T00:00:00Z",
        1 => return refusal(500, "InternalError"),
        _ => "2999-01-01T00:00:00.000Z",
    };
    let json = format!(
        r#"{{"AccessKeyId":"id","SecretAccessKey":"s","Token":"t{number}","Expiration":"{expiry}"}}"#
    );
    let xml = format!(
        "<Credentials><SessionToken>t{number}</SessionToken><SecretAccessKey>s</SecretAccessKey>\
         <Expiration>{expiry}</Expiration><AccessKeyId>id</AccessKeyId></Credentials>"
    );
    (200, if head.starts_with("POST") { xml } else { json })
}

fn check_renewal(settings: &str, renewal: &str) {
    let ((issuer_url, asked), (url, heads)) = (mock(issuer), mock(|_, _| stored()));
    let file = tempfile::NamedTempFile::new().unwrap();
    let settings = settings.replace("URL", &issuer_url);
    let bucket = s3(
        &url,
        &settings.replace("FILE", file.path().to_str().unwrap()),
    );
    for (token, header) in [
        ("old\n", "security-token: t0"),
        ("new\r\n", "security-token: t2"),
    ] {
        fs::write(file.path(), token).unwrap();
        read_until(&bucket, || count(&heads, header) > 0);
    }
    read(&bucket, "a", None).unwrap();
    let asked = asked.lock().unwrap();
    assert!(asked.len() == 3 && asked[2].contains(renewal), "{asked:?}");
}

#[test]
fn requests_do_not_wait_for_a_renewal() {
    let (release, released) = flume::bounded::<()>(0);
    let (issuer_url, asked) = mock(move |head, number| {
        if number > 0 {
            let _ = released.recv();
        }
        issuer(head, 2 * number)
    });
    let (url, heads) = mock(|_, _| stored());
    let bucket = s3(&url, &format!("container.credentials.url={issuer_url}/v2"));
    read_until(&bucket, || count(&asked, "GET") == 2);
    read(&bucket, "a", None).unwrap();
    // If a read had waited until the renewal timed out, these keys would never arrive.
    drop(release);
    read_until(&bucket, || count(&heads, "security-token: t2") > 0);
    assert_eq!(count(&asked, "GET"), 2);
}

#[test]
fn a_task_role_is_renewed() {
    check_renewal("container.credentials.url=URL/v2/Task", "GET /v2/Task ");
}

#[test]
fn a_pod_identity_is_renewed_with_the_current_token() {
    check_renewal(
        "container.credentials.url=URL/v1 container.token.file=FILE",
        "authorization: new",
    );
}

#[test]
fn a_web_identity_is_renewed_with_the_current_token() {
    check_renewal(
        "sts.endpoint=URL role.arn=arn:role/a web.identity.token.file=FILE",
        "RoleArn=arn%3Arole%2Fa&RoleSessionName=ringmain&WebIdentityToken=new",
    );
}

#[test]
fn an_issuers_refusal_is_named_without_the_token() {
    let (url, heads) = mock(|_, _| refusal(400, "InvalidIdentityToken hunter2"));
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), "hunter2").unwrap();
    let settings = format!(
        "sts.endpoint={url} role.arn=r web.identity.token.file={}",
        file.path().display()
    );
    let error = read(&s3(&url, &settings), "a", None)
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("InvalidIdentityToken") && !error.contains("hunter2"),
        "{error}"
    );
    assert_eq!(count(&heads, "/bucket"), 0);
}
