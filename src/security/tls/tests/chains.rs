//! Certificates from OpenSSL's command line, each as a client's and as a server's. See `fixtures/chains.sh`.

use rustls::SignatureScheme;
use rustls::sign::{Signer, SigningKey};

use super::*;

fn with_chain(name: &str, more: &[(&str, &str)]) -> SecuritySettings {
    with_stores(&format!("chains/{name}.pem"), "chains/roots.pem", more)
}

/// With the chain at the client, and at the server.
fn in_both_roles(name: &str, version: &str) -> [Result<String, String>; 2] {
    let [tested, other] =
        [name, "accepted/renewed-root-1"].map(|it| with_chain(it, &[(VERSIONS, version)]));
    [
        handshake(&other, &tested, "localhost"),
        handshake(&tested, &other, "127.0.0.1"),
    ]
}

fn names_in(folder: &str) -> Vec<String> {
    let files = std::fs::read_dir(fixture(&format!("chains/{folder}"))).unwrap();
    files
        .map(|it| {
            it.unwrap()
                .file_name()
                .to_str()
                .unwrap()
                .replace(".pem", "")
        })
        .collect()
}

#[test]
#[ignore = "gate"]
fn ordinary_certificates_are_accepted() {
    let names = names_in("accepted");
    assert_eq!(names.len(), 17);
    for name in names {
        let path = format!("accepted/{name}");
        for version in ["TLSv1.2", "TLSv1.3"] {
            if version == "TLSv1.2" && ["pss-key", "ed448-key"].contains(&&*name) {
                let only_old = with_chain(&path, &[(VERSIONS, version)]);
                assert_fails(ServerTls::load(&only_old, false), "lacks TLSv1.3");
                continue;
            }
            let subject = if name == "named-as-issuer" {
                "ec"
            } else {
                &name
            };
            let expected = [subject, "renewed-root-1"].map(|it| Ok(format!("User:CN={it},O=Ours")));
            assert_eq!(in_both_roles(&path, version), expected, "{name}, {version}");
        }
        let wrong_host = handshake(&with_chain(&path, &[]), &with_chain(&path, &[]), "other");
        assert_fails(wrong_host, "NotValidForName");
    }
}

#[test]
fn an_ed25519_key_in_pkcs8_version_2_works_under_its_issuers_name() {
    let ca = Party::with_algorithm(&rcgen::PKCS_ED25519, "node", None, as_authority);
    let node = Party::with_algorithm(&rcgen::PKCS_ED25519, "node", Some(&ca), |_| ());
    let key = pem::private_key(&node.key, None, "").unwrap().unwrap();
    assert_eq!(key.secret_der()[2..5], [2, 1, 1], "the version");
    let own = node.settings(&ca, &[REQUIRED]);
    assert_eq!(handshake(&own, &own, "node").unwrap(), "User:CN=node");
    let forged = Party::with_algorithm(&rcgen::PKCS_ED25519, "node", None, |_| ());
    assert_fails(
        handshake(&own, &forged.settings(&ca, &[]), "node"),
        "UnknownIssuer",
    );
}

#[test]
fn a_renewed_intermediate_is_preferred_under_an_expired_authority() {
    let lapsed = |params: &mut CertificateParams| {
        as_authority(params);
        as_expired(params);
    };
    let ca = Party::new("ca", None, lapsed);
    let old = Party::new("issuer", Some(&ca), lapsed);
    let renewed = Party::new("issuer", Some(&ca), as_authority);
    let app = Party::new("app", Some(&renewed), |_| ());
    let chain =
        [&app, &old, &renewed].map(|it| pem::certificates(&it.certificate).unwrap().remove(0));
    let trust = Trust::load(&settings(&[(TRUSTED, &ca.certificate)]));
    let peer = trust::Peer {
        role: Role::Client,
        host: None,
        now: rustls::pki_types::UnixTime::now(),
    };
    assert_eq!(
        trust.unwrap().unwrap().verify(&chain[0], &chain[1..], peer),
        Ok(())
    );
}

#[test]
fn a_refusal_names_the_property() {
    let table = [
        ("code-signing", "lacks the extended key usage"),
        ("encryption-only", "lacks the key usage digitalSignature"),
        ("excluded-directory", "constraints of its authority exclude"),
        ("expired-issuer", "Expired"),
        ("explicit-policy", "requireExplicitPolicy"),
        ("forged-ecdsa", "BadSignature"),
        ("forged-named-as-issuer", "UnknownIssuer"),
        ("forged-pss", "BadSignature"),
        (
            "issuer-for-email",
            "`CN=mail,O=Ours` lacks the extended key",
        ),
        ("issuer-is-leaf", "`CN=leaf,O=Ours` may not issue"),
        ("issuer-is-version-1", "may not issue"),
        ("issuer-without-cert-sign", "keyCertSign"),
        ("key-agreement-only", "lacks the key usage digitalSignature"),
        ("missing-policy", "requireExplicitPolicy"),
        ("netscape-email", "Netscape certificate type"),
        ("other-directory", "outside the name constraints"),
        ("other-email", "outside the name constraints"),
        ("other-uri", "outside the name constraints"),
        ("path-too-long", "path length"),
        ("sha1", "SHA-1"),
        ("short-issuer-key", "2048 bits"),
        ("unknown-extension", "critical extension"),
    ];
    assert_eq!(table.len(), names_in("refused").len());
    for (name, expected) in table {
        for outcome in in_both_roles(&format!("refused/{name}"), "TLSv1.3") {
            let is_expected = outcome.as_ref().is_err_and(|it| it.contains(expected));
            assert!(is_expected, "{name}: {outcome:?}");
        }
    }
}

#[test]
fn each_kind_of_key_refuses_a_changed_handshake_signature() {
    #[derive(Debug)]
    struct Forging<T>(T);
    impl SigningKey for Forging<Arc<dyn SigningKey>> {
        fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
            Some(Box::new(Forging(self.0.choose_scheme(offered)?)))
        }
        fn algorithm(&self) -> rustls::SignatureAlgorithm {
            self.0.algorithm()
        }
    }
    impl Signer for Forging<Box<dyn Signer>> {
        fn sign(&self, _: &[u8]) -> Result<Vec<u8>, rustls::Error> {
            self.0.sign(b"another handshake")
        }
        fn scheme(&self) -> SignatureScheme {
            self.0.scheme()
        }
    }
    for name in [
        "ecdsa-sha512",
        "p521-key",
        "pss-default-salt",
        "pss-key",
        "ed25519-key",
        "ed448-key",
    ] {
        let own = with_chain(&format!("accepted/{name}"), &[]);
        let honest = Identity::load(&own, Role::Client)
            .unwrap()
            .unwrap()
            .certified;
        let forged = CertifiedKey::new(honest.cert.clone(), Arc::new(Forging(honest.key.clone())));
        let mut config = (*ClientTls::load(&own).unwrap().config()).clone();
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(forged));
        let client = ClientConnection::new(config.into(), server_name("localhost").unwrap());
        let server = ServerTls::load(&own, false).unwrap();
        assert_fails(exchange(&server, client.unwrap()), "BadSignature");
    }
}

#[test]
fn a_damaged_store_of_bouncy_castle_is_refused() {
    let store = std::fs::read(fixture("bouncy-castle.p12")).unwrap();
    let open = |bytes: &[u8]| pkcs12::open(bytes, Some(PASSWORD), "password");
    for length in 0..store.len() {
        assert!(open(&store[..length]).is_err(), "{length}");
    }
    // The key's alias is not encrypted, so only the integrity check covers it.
    let alias = store.windows(6).position(|it| it == b"\0k\0e\0y").unwrap();
    let mut changed = store.clone();
    changed[alias + 1] = b'K';
    assert_fails(open(&changed), "does not open");
    assert_fails(open(&[0x30, 0x80].repeat(100_000)), "neither PEM nor");
}
