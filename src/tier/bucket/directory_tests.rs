use futures_lite::future::block_on;

use super::*;
use crate::tests::open;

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
