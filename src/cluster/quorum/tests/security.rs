//! ACLs, credentials and quotas in `quorum.log`.

use super::*;
use crate::store::RealFiles;
use ringmain_security::image::SecurityChange;
use ringmain_security::sasl::credential::{ScramCredential, ScramMechanism};

/// Its snapshot and its log entries together have every kind of change.
fn fixture() -> MetadataImage {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/security");
    directory::read_image(&RealFiles, &path, "GzWGl1QRSreag_3MD_MqmA").unwrap()
}

#[test]
fn the_fixture_is_read() {
    let image = fixture();
    let contents: Vec<_> = image
        .security()
        .to_changes()
        .map(|it| it.to_string())
        .collect();
    let expected = [
        "created the ACL Allow Write on Topic:Prefixed:orders- for User:alice from *",
        "created the ACL Deny All on TransactionalId:Literal:* for User:* from 192.0.2.0/24",
        "set the SCRAM-SHA-256 credential of alice",
        "set the SCRAM-SHA-512 credential of carol",
        "stored the initial users",
        "changed the quotas of the default ip: connection_creation_rate=100",
        "changed the quotas of ip 192.0.2.1: connection_creation_rate=10",
        "changed the quotas of client-id app: controller_mutation_rate=0.25",
        "changed the quotas of user alice and the default client-id: consumer_byte_rate=2048 request_percentage=12.5",
    ];
    assert_eq!(contents, expected);

    let (mechanism, salt) = (ScramMechanism::Sha256, b"salt-of-alice");
    let salted = mechanism.salt_password("alice-secret", salt, 4096);
    let credential = ScramCredential::from_salted_password(mechanism, &salted, salt.to_vec(), 4096);
    assert_eq!(
        image.security().credentials.find("alice", mechanism),
        Some(&credential)
    );
    assert!(!format!("{image:?}").contains(&format!("{:?}", credential.stored_key)));
}

#[test]
fn changes_survive_a_restart_from_the_log_and_from_a_snapshot() {
    let source = fixture();
    let changes: Vec<SecurityChange> = source.security().to_changes().collect();
    let files = empty_files(1);
    let mut quorum = alone(&files).unwrap();
    for change in changes {
        quorum.propose(&[MetadataEntry::from_security(change)]);
        quorum.poll().unwrap();
    }
    for further_entries in [0, POLICY.records_max] {
        for _ in 0..further_entries {
            increment(&mut quorum);
            quorum.poll().unwrap();
        }
        drop(quorum);
        quorum = alone(&files).unwrap();
        quorum.poll().unwrap();
        assert_eq!(quorum.image().security(), source.security());
    }
    let path = file::path_in(Path::new(DATA));
    let contents = file::Contents::decode(&path, &files.read(&path).unwrap()).unwrap();
    assert_eq!(contents.log.state.image.security(), source.security());
}
