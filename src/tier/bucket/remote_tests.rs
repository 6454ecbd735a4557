//! What holds for each service, from its settings on, against mocks on loopback. These tests use S3, and
//! `cloud_tests` runs them again with Azure and Google.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread::sleep;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::block_on;

use super::Bucket;
use super::mock::Service::{self, Azure, Google, S3};
use super::mock::{KEYS, SILENCE, batch, count, endless, mock, refusal, stored, token, upload};
use super::upload::PART_BYTES;
use crate::inspect::{Listing, newest_manifest};
use crate::store::{Store, StoreError};
use crate::tests::{STAMP, place, read};

/// Its secret is `hunter2`.
fn store(endpoint: &str, settings: &str) -> Bucket {
    let credentials = match Service::current() {
        S3 => KEYS.to_owned(),
        Azure => "sas.token=sv=the-id&sig=hunter2".to_owned(),
        Google => format!("metadata.url={}", mock(|_, _| token("hunter2", 3600)).0),
    };
    Service::current().open(endpoint, &format!("{credentials} {settings}"))
}

/// Picks the value for the current service.
fn by_service<T>(s3: T, azure: T, google: T) -> T {
    match Service::current() {
        S3 => s3,
        Azure => azure,
        Google => google,
    }
}

fn page(key: &str, token: &str) -> (u16, String) {
    Service::current().page(key, token)
}

#[test]
fn a_listing_outlasts_throttling_and_takes_all_pages() {
    let (url, heads) = mock(|head, number| match head.contains("=more") {
        _ if number == 0 => (503, "<Error><Code>SlowDown</Code></Error>".to_owned()),
        false => page("t/a", "more"),
        true => page("t/b", ""),
    });
    let listed = block_on(store(&url, "").list("t".to_owned())).unwrap();
    assert_eq!(
        Vec::from_iter(listed.iter().map(|it| &it.key)),
        ["t/a", "t/b"]
    );
    let heads = heads.lock().unwrap();
    assert!(heads.iter().all(|it| it.contains("prefix=prefix%2Ft%2F")
        && it.contains(by_service("the-id/", "sv=the-id", "Bearer hunter2"))));
}

#[test]
fn a_refusal_is_named_without_the_rest_of_its_body() {
    let (url, _) = mock(|head, _| {
        match head.contains("denied") {
        true => (403, "<Error><Code>SignatureDoesNotMatch</Code><Message>not hunter2</Message><StringToSign>private</StringToSign></Error>".to_owned()),
        false if head.contains("absent") => refusal(404, by_service("NoSuchKey", "BlobNotFound", "NoSuchKey")),
        false => refusal(404, by_service("NoSuchBucket", "ContainerNotFound", "NoSuchBucket")),
    }
    });
    let bucket = store(&url, "");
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
    assert!(error("other").contains(by_service(
        "create the bucket",
        "create the container",
        "create the bucket"
    )));
}

#[test]
fn a_redirect_is_not_followed() {
    let (url, heads) = mock(|_, _| (307, String::new()));
    let found = read(&store(&url, ""), "a", None);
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
    // Azure has no request that begins an upload.
    let (url, heads) = mock(|_, number| match number + by_service(0, 1, 0) {
        // More failures than the library retries, and then one that it does not retry at all.
        2..=5 => refusal(503, "SlowDown"),
        6 | 9 => refusal(400, "ExpiredToken"),
        _ => stored(),
    });
    upload(&store(&url, ""), 2 * PART_BYTES + 1).unwrap();
    let requests = [
        "?uploads",
        "partNumber=1",
        "partNumber=2",
        "partNumber=3",
        "<ETag>e3",
        "DELETE",
    ];
    match Service::current() {
        S3 | Google => assert_eq!(requests.map(|it| count(&heads, it)), [1, 1, 6, 1, 2, 0]),
        Azure => assert_eq!(
            ["blockid=", "<BlockList>"].map(|it| count(&heads, it)),
            [8, 2]
        ),
    }
}

#[test]
fn an_upload_that_the_store_has_forgotten_counts_only_if_its_object_is_whole() {
    for bytes in [PART_BYTES, 1] {
        let (url, _) = mock(move |head, number| match number + by_service(0, 1, 0) {
            0 | 1 => stored(),
            _ if head.starts_with("HEAD") => (200, "x".repeat(bytes)),
            _ if Service::current() == Azure => refusal(400, "InvalidBlockList"),
            _ => refusal(404, "NoSuchUpload"),
        });
        assert_eq!(
            upload(&store(&url, ""), PART_BYTES).is_ok(),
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
    let bucket = store(&url, "request.timeout.ms=2000");
    block_on(bucket.put("slow".to_owned(), vec![0_u8; 25 << 20].into())).unwrap();
    assert_eq!(read(&bucket, "slow", None).unwrap().len(), 400 << 10);
    assert_eq!([count(&heads, "PUT "), count(&heads, "GET ")], [1, 1]);
    let bucket = store(&url, "request.timeout.ms=100");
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
    let (bucket, bytes) = (store(&url, ""), Bytes::from(vec![0_u8; 100_000]));
    let puts = (0..24).map(|it| bucket.put_with_retries(format!("{it}"), bytes.clone()));
    block_on(futures_util::future::try_join_all(puts)).unwrap();
    let sent = count(&heads, "PUT");
    assert!(sent <= 2 * 24, "{sent}");
}

#[test]
fn an_object_is_denied_only_while_the_credentials_work() {
    for (status, code, can_list) in [
        (403, "AccessDenied", true),
        by_service(
            (400, "KMS.DisabledException", true),
            (409, "BlobArchived", true),
            (400, "CloudKmsDisabledKey", true),
        ),
        (403, "AccessDenied", false),
    ] {
        let (url, _) = mock(move |head, _| match can_list && head.contains("prefix=") {
            true => page("t/a", ""),
            false => refusal(status, code),
        });
        match (read(&store(&url, ""), "t/a", None), can_list) {
            (Err(StoreError::Denied { .. }), true) | (Err(StoreError::Unavailable(_)), false) => {}
            found => panic!("{code}: {found:?}"),
        }
    }
}

#[test]
fn an_optional_object_that_is_denied_and_not_listed_is_absent() {
    let (url, _) = mock(|head, _| match head.contains("prefix=") {
        true => page("t/a", ""),
        false => refusal(403, "AccessDenied"),
    });
    let bucket = store(&url, "");
    let get = |key: &str| block_on(bucket.get_optional(key.to_owned(), Ok));
    assert_eq!(get("t/b"), Ok(None));
    assert!(matches!(get("t/a"), Err(StoreError::Denied { .. })));
}

#[test]
fn a_denied_read_lists_one_page_of_a_large_folder() {
    let (url, heads) = mock(|head, _| match head.contains("prefix=") {
        true if head.contains("=more") => page("t/b", ""),
        true => page("t/a", "more"),
        false => refusal(403, "AccessDenied"),
    });
    let found = read(&store(&url, ""), "t/a", None);
    assert!(matches!(found, Err(StoreError::Denied { .. })), "{found:?}");
    assert_eq!(count(&heads, "prefix="), 1);
}

#[test]
fn a_denied_manifest_is_skipped_only_up_to_the_committed_one() {
    let (url, _) = mock(|head, _| match head.contains("prefix=") {
        true => page("t/a", ""),
        false => refusal(403, "AccessDenied"),
    });
    let (bucket, place) = (store(&url, ""), place());
    let listing = Listing([(place.manifest_key(STAMP), 1)].into());
    let newest = |committed| block_on(newest_manifest(&bucket, &place, &listing, committed));
    assert_eq!(newest(Some(STAMP)), Ok(None));
    assert!(matches!(newest(None), Err(StoreError::Denied { .. })));
}

#[test]
fn a_protected_object_does_not_block_other_deletions() {
    let (url, heads) = mock(|head, _| match head.replace("%2F", "/").contains("/t/0 ") {
        _ if head.contains("comp=batch") => batch([(0, "403 Forbidden")]),
        true => refusal(403, "AccessDenied"),
        false => stored(),
    });
    // More than the library sends at once.
    let total = by_service(30, 22 * 256, 30);
    let keys = Vec::from_iter((0..total).map(|it| format!("t/{it}")));
    assert!(block_on(store(&url, "").delete(keys)).is_err());
    assert_eq!(
        heads.lock().unwrap().concat().matches("DELETE /").count(),
        total
    );
}

#[test]
fn a_deletion_fails_without_the_bucket_but_not_without_the_object() {
    for (code, status, is_ok) in [
        ("NoSuchKey", "404 The specified blob does not exist.", true),
        (
            "NoSuchBucket",
            "404 The specified container does not exist.",
            false,
        ),
    ] {
        let (url, _) = mock(move |_, _| {
            by_service(refusal(404, code), batch([(0, status)]), refusal(404, code))
        });
        let deleted = block_on(store(&url, "").delete(vec!["a".to_owned()]));
        assert_eq!(deleted.is_ok(), is_ok, "{deleted:?}");
    }
}

#[test]
fn a_token_or_key_that_fits_no_url_is_an_error() {
    let long = || "x".repeat(70_000);
    for (token, reason) in [(long(), "too long"), ("same".to_owned(), "repeats")] {
        let (url, _) = mock(move |_, _| page("t/a", &token));
        let error = block_on(store(&url, "").list("t".to_owned())).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
    let (url, _) = mock(move |_, _| (200, format!("<R><UploadId>{}</UploadId></R>", long())));
    let bucket = store(&url, "");
    assert!(
        read(&bucket, &long(), None)
            .unwrap_err()
            .to_string()
            .contains("too long")
    );
    // Azure's uploads have no id.
    let is_refused =
        upload(&bucket, PART_BYTES).is_err_and(|it| it.to_string().contains("too long"));
    assert_eq!(is_refused, by_service(true, false, true));
}

#[test]
fn an_error_that_quotes_the_request_has_no_secret() {
    let (url, heads) = mock(|head, _| {
        let lines = head
            .lines()
            .filter(|it| it.starts_with("GET") || it.starts_with("authorization"));
        (400, String::from_iter(lines))
    });
    let error = read(&store(&url, ""), "a", None).unwrap_err().to_string();
    let head = heads.lock().unwrap()[0].clone();
    let secret = head
        .split_once("Signature=")
        .map_or("hunter2", |it| &it.1[..16]);
    assert!(
        error.contains("[hidden]") && !error.contains(secret),
        "{error}"
    );
}

#[test]
fn an_endless_response_is_refused_at_its_limit() {
    type Request = fn(&Bucket) -> Result<(), StoreError>;
    let requests: [(Request, usize); 5] = [
        (|it| read(it, "a", None).map(drop), 32 << 20),
        (|it| read(it, "a", Some(10..110)).map(drop), 100),
        (|it| block_on(it.list("t".to_owned())).map(drop), 16 << 20),
        (
            |it| block_on(it.put("a".to_owned(), Bytes::new())),
            16 << 20,
        ),
        (|it| block_on(it.delete(vec!["a".to_owned()])), 16 << 20),
    ];
    for (head, is_announced) in [
        ("200 OK", false),
        ("200 OK\r\ncontent-length: 1099511627776", true),
    ] {
        for (request, limit) in requests {
            let (url, sent) = endless(head);
            let error = request(&store(&url, "")).unwrap_err().to_string();
            assert!(
                error.contains(&format!("limit of {limit} bytes")),
                "{error}"
            );
            // Socket buffers take some more.
            let expected = if is_announced { 0 } else { limit } + (48 << 20);
            assert!(sent.load(SeqCst) < expected, "{head} {limit}");
        }
    }
}

#[test]
fn an_endless_error_is_cut_short() {
    let (url, sent) = endless("400 Bad Request");
    let error = read(&store(&url, ""), "a", None).unwrap_err().to_string();
    assert!(error.contains("400 Bad Request"), "{error}");
    assert!(sent.load(SeqCst) < 48 << 20);
}

#[test]
fn an_endless_listing_is_refused() {
    let key = format!("t/{}", "k".repeat(1 << 20));
    let (url, heads) = mock(move |_, number| page(&key, &format!("page{number}")));
    let listed = block_on(store(&url, "").list("t".to_owned()));
    let error = listed.map(drop).unwrap_err().to_string();
    assert!(error.contains("the listing exceeds"), "{error}");
    assert_eq!(count(&heads, "GET"), 32);
}
