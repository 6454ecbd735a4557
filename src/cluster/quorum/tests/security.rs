//! ACLs, credentials and quotas in `quorum.log`.

use super::*;
use crate::links::{Link, LinkChange};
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

const SECRET: &str = "former-secret";

fn broker_setting(key: &str, value: &str) -> MetadataEntry {
    MetadataEntry::Record(MetadataRecord::BrokerConfigsReplaced {
        broker: Some(NodeId(1)),
        overrides: [(key.to_owned(), value.to_owned())].into(),
    })
}

fn password(value: &str) -> MetadataEntry {
    broker_setting("listener.name.out.ssl.keystore.password", value)
}

fn link(value: &str, copies_acls: bool) -> MetadataEntry {
    let client = serde_json::json!({"entries": {"sasl.jaas.config": value}, "files": {}});
    let mut link = Box::<Link>::default();
    link.spec.client = serde_json::from_value(client).unwrap();
    link.spec.copies_acls = copies_acls;
    let name = "l".to_owned();
    MetadataEntry::from_link(LinkChange::LinkReplaced { name, link })
}

#[test]
fn only_entries_that_discard_a_secret_need_a_snapshot() {
    let (user, mechanism) = ("alice".to_owned(), ScramMechanism::Sha256);
    let remove_user = SecurityChange::CredentialRemoved { user, mechanism };
    let remove_link = MetadataEntry::from_link(LinkChange::LinkRemoved("l".to_owned()));
    let retention = |value| broker_setting("log.retention.ms", value);
    let rows = [
        (None, vec![password(SECRET)], false),
        (None, vec![password(SECRET), password("new")], true),
        (Some(password(SECRET)), vec![password(SECRET)], false),
        (Some(password(SECRET)), vec![password("new")], true),
        (Some(password(SECRET)), vec![retention("1")], true),
        (Some(retention("1")), vec![retention("2")], false),
        (None, vec![link(SECRET, false)], false),
        (Some(link(SECRET, false)), vec![link(SECRET, true)], false),
        (Some(link(SECRET, false)), vec![link("new", false)], true),
        (Some(link(SECRET, false)), vec![remove_link], true),
        (
            Some(password(SECRET)),
            vec![MetadataEntry::BrokerUnregistered(NodeId(1))],
            true,
        ),
        (None, vec![MetadataEntry::from_security(remove_user)], true),
    ];
    for (row, (stored, entries, expected)) in rows.into_iter().enumerate() {
        let image = fixture().with_entries(stored.as_slice()).unwrap();
        assert_eq!(
            secrets::discard_secret(&image, &entries),
            expected,
            "row {row}"
        );
    }
}

#[test]
fn a_replaced_secret_leaves_the_file_of_every_node_even_after_a_restart() {
    let mut network = Network::formed(1, 3);
    let have_secret = |network: &Network| -> Vec<bool> {
        let read = |node: &Node| node.files.read(&file::path_in(Path::new(DATA))).unwrap();
        let files = network.nodes.iter().map(read);
        files
            .map(|it| String::from_utf8_lossy(&it).contains(SECRET))
            .collect()
    };
    for value in [SECRET, "new"] {
        let quorum = network.nodes[0].quorum.as_mut().unwrap();
        quorum.propose(&[password(value)]);
        network.run(20);
        assert_eq!(have_secret(&network), [true; 3]);
    }
    network.restart(2);
    network.run(ready::SECRET_SNAPSHOT_DELAY.div_duration_f32(STEP) as u64 + 2);
    assert_eq!(have_secret(&network), [false; 3]);
    network.settle();
}
