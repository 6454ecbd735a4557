use futures_lite::future::block_on;

use super::*;
use crate::tests::{open, read};

#[test]
fn a_write_fails_if_the_directory_goes_away_while_it_runs() {
    let home = tempfile::tempdir().unwrap();
    let (root, away) = (home.path().join("store"), home.path().join("away"));
    let bucket = open(Location::Directory(root.clone()));
    bucket.create().unwrap();
    let client = bucket.client();
    let written = bucket.spawn(async move {
        let path = client.path("t/0/a")?;
        let request = async {
            std::fs::rename(root, away).unwrap();
            client.objects.put(&path, "records".into()).await
        };
        client.write(request).await
    });
    let error = block_on(written.wait()).unwrap_err().to_string();
    assert!(error.contains("mount the directory"), "{error}");
    assert!(home.path().join("store/t/0/a").exists());
}

#[test]
fn an_object_beyond_the_limit_is_read_only_in_ranges_and_never_part_of_an_upload() {
    let home = tempfile::tempdir().unwrap();
    let root = home.path().join("store");
    let bucket = open(Location::Directory(root.clone()));
    bucket.create().unwrap();
    let file = std::fs::File::create(root.join("large")).unwrap();
    file.set_len((32 << 20) + 1).unwrap();
    let error = read(&bucket, "large", None).map(drop).unwrap_err();
    assert!(
        error.to_string().contains("raise ringmain.memory.bytes"),
        "{error}"
    );
    assert_eq!(read(&bucket, "large", Some(0..10)).unwrap().len(), 10);
    let bytes = Bytes::from(vec![0; (32 << 20) + 1]);
    assert!(block_on(bucket.put("meta".to_owned(), bytes.clone())).is_err());
    assert!(block_on(bucket.put_with_retries("meta".to_owned(), bytes)).is_err());
    assert!(!root.join("meta").exists());
}
