//! Handshakes in memory, with generated certificates and with the stores in `fixtures/`.

mod chains;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    Issuer, KeyPair, NameConstraints,
};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{Connection, ServerConnection};

use super::*;
use ringmain_config::BrokerSettings;

const PASSWORD: &str = "test-password";
const REQUIRED: (&str, &str) = (CLIENT_AUTH, "required");
const TRUSTED: &str = "ssl.truststore.certificates";
const VERSIONS: &str = "ssl.enabled.protocols";
/// As Java prints it.
const FIXTURE_PRINCIPAL: &str = r#"User:1.2.840.113549.1.9.1=#16056140622e63,CN=localhost,OU=\ ops\ +UID=7,O=Müller\, Söhne \+ \"Co\" \<a\=b\>\;\#1,C=DE,DC=org"#;

fn fixture(name: &str) -> String {
    format!("{}/tls/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn settings(pairs: &[(&str, &str)]) -> SecuritySettings {
    let entries = pairs
        .iter()
        .map(|(key, value)| (key.to_string(), value.to_string()));
    let settings = BrokerSettings::from_static(entries.collect());
    SecuritySettings::of_listener(&settings, "A")
}

struct Party {
    certificate: String,
    key: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Party {
    fn new(
        name: &str,
        signer: Option<&Party>,
        adjust: impl FnOnce(&mut CertificateParams),
    ) -> Self {
        Self::with_algorithm(&rcgen::PKCS_ECDSA_P256_SHA256, name, signer, adjust)
    }

    fn with_algorithm(
        algorithm: &'static rcgen::SignatureAlgorithm,
        name: &str,
        signer: Option<&Party>,
        adjust: impl FnOnce(&mut CertificateParams),
    ) -> Self {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        adjust(&mut params);
        let key = KeyPair::generate_for(algorithm).unwrap();
        let certificate = match signer {
            Some(signer) => params.signed_by(&key, &signer.issuer),
            None => params.self_signed(&key),
        };
        Self {
            // As a properties file leaves it.
            certificate: certificate.unwrap().pem().replace('\n', " "),
            key: key.serialize_pem().replace('\n', ""),
            issuer: Issuer::new(params, key),
        }
    }

    fn settings(&self, trusted: &Party, more: &[(&str, &str)]) -> SecuritySettings {
        let own = [
            ("ssl.keystore.key", &*self.key),
            ("ssl.keystore.certificate.chain", &self.certificate),
            (TRUSTED, &trusted.certificate),
        ];
        settings(&[&own, more].concat())
    }
}

fn as_authority(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

fn as_expired(params: &mut CertificateParams) {
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
}

/// The client's principal, or the first error of either side.
fn handshake(
    server: &SecuritySettings,
    client: &SecuritySettings,
    host: &str,
) -> Result<String, String> {
    let client = ClientTls::load(client).unwrap().connect(host).unwrap();
    exchange(&ServerTls::load(server, false).unwrap(), client)
}

fn exchange(server: &ServerTls, client: ClientConnection) -> Result<String, String> {
    let mut client = Connection::from(client);
    let mut accepted = Connection::from(ServerConnection::new(server.config()).unwrap());
    let transfer = |from: &mut Connection, to: &mut Connection| {
        let mut bytes = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut bytes).unwrap();
        }
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            to.read_tls(&mut rest).unwrap();
            to.process_new_packets().map_err(|it| format!("{it:?}"))?;
        }
        Ok::<_, String>(())
    };
    for _ in 0..3 {
        transfer(&mut client, &mut accepted)?;
        transfer(&mut accepted, &mut client)?;
    }
    server.principal(&accepted)
}

#[track_caller]
fn assert_fails<T>(outcome: Result<T, impl ToString>, expected: &str) {
    let error = outcome.err().expect(expected).to_string();
    assert!(
        error.contains(expected) && !error.contains("geheim"),
        "{error}"
    );
}

#[test]
fn client_auth_decides_who_connects_and_as_whom() {
    let ca = Party::new("ca", None, as_authority);
    let node = Party::new("node", Some(&ca), |_| ());
    let app = Party::new("app", Some(&ca), |_| ()).settings(&ca, &[]);
    let stranger = Party::new("app", None, |_| ()).settings(&ca, &[]);
    let nobody = settings(&[(TRUSTED, &ca.certificate)]);
    for version in ["TLSv1.2", "TLSv1.1,TLSv1.3"] {
        let with = |mode, client| {
            handshake(
                &node.settings(&ca, &[(CLIENT_AUTH, mode), (VERSIONS, version)]),
                client,
                "node",
            )
        };
        assert_eq!(with("required", &app).unwrap(), "User:CN=app");
        assert_eq!(with("requested", &app).unwrap(), "User:CN=app");
        assert_eq!(with("requested", &nobody).unwrap(), ANONYMOUS);
        assert_eq!(with("none", &app).unwrap(), ANONYMOUS);
        assert_fails(with("required", &nobody), "NoCertificatesPresented");
        assert_fails(with("requested", &stranger), "UnknownIssuer");
    }
    let mapped = |rules| {
        handshake(
            &node.settings(&ca, &[REQUIRED, (RULES, rules)]),
            &app,
            "node",
        )
    };
    assert_eq!(mapped("RULE:^CN=(.*)$/$1/U").unwrap(), "User:APP");
    assert_fails(mapped("RULE:^OU=(.*)$/$1/"), "applies to CN=app");
    for (key, expected) in [
        (CLIENT_AUTH, false),
        ("listener.name.a.ssl.client.auth", true),
    ] {
        let server = ServerTls::load(&node.settings(&ca, &[(key, "required")]), true);
        assert_eq!(server.unwrap().requires_certificate(), expected);
    }
}

#[test]
fn a_common_name_counts_only_without_dns_names_and_constraints() {
    let ca = Party::new("ca", None, as_authority);
    let client = settings(&[(TRUSTED, &ca.certificate)]);
    let bare =
        |name, ca| Party::new(name, Some(ca), |it| it.subject_alt_names.clear()).settings(ca, &[]);
    assert!(handshake(&bare("node", &ca), &client, "NODE").is_ok());
    assert!(handshake(&bare("*.a.test", &ca), &client, "node.a.test").is_ok());
    let named = Party::new("other", Some(&ca), |it| {
        it.distinguished_name.push(DnType::CommonName, "node")
    });
    let named = named.settings(&ca, &[]);
    let twice = Party::new("group", Some(&ca), |it| {
        it.subject_alt_names.clear();
        it.distinguished_name
            .push(DnType::CustomDnType(vec![2, 5, 4, 3]), "node");
    });
    let twice = twice.settings(&ca, &[]);
    assert!(handshake(&twice, &client, "node").is_ok());
    for (server, host) in [
        (&bare("node", &ca), "other"),
        (&bare("*.a.test", &ca), "x.node.a.test"),
        (&bare("127.0.0.1", &ca), "127.0.0.1"),
        (&named, "node"),
        (&twice, "group"),
    ] {
        assert_fails(handshake(server, &client, host), "NotValidForName");
    }
    let constrained = Party::new("constrained", Some(&ca), |it| {
        as_authority(it);
        it.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName("a.test".to_owned())],
            excluded_subtrees: Vec::new(),
        });
    });
    let mut outside = Party::new("node", Some(&constrained), |it| {
        it.subject_alt_names.clear()
    });
    outside.certificate.insert_str(0, &constrained.certificate);
    assert_fails(
        handshake(&outside.settings(&ca, &[]), &client, "node"),
        "NotValidForName",
    );

    let unchecked = settings(&[
        (TRUSTED, &ca.certificate),
        ("ssl.endpoint.identification.algorithm", ""),
    ]);
    assert!(handshake(&named, &unchecked, "node").is_ok());
    assert!(handshake(&outside.settings(&ca, &[]), &unchecked, "node").is_ok());
    let stranger = Party::new("node", None, |_| ()).settings(&ca, &[]);
    assert_fails(handshake(&stranger, &unchecked, "node"), "UnknownIssuer");
}

#[test]
fn a_trusted_certificate_is_accepted_while_valid_and_issues_others_only_as_an_authority() {
    let node = Party::new("node", None, as_authority);
    let connect = |client: &Party, trusted| {
        handshake(
            &node.settings(trusted, &[REQUIRED]),
            &client.settings(&node, &[]),
            "node",
        )
    };
    let app = Party::new("app", None, |_| ());
    assert_eq!(connect(&app, &app).unwrap(), "User:CN=app");
    assert_fails(
        connect(&Party::new("admin", Some(&app), |_| ()), &app),
        "UnknownIssuer",
    );
    let expired = Party::new("app", None, as_expired);
    assert_fails(connect(&expired, &expired), "Expired");
    let server_only = Party::new("app", Some(&node), |it| {
        it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]
    });
    assert_fails(
        connect(&server_only, &node),
        "lacks the extended key usage clientAuth",
    );
    for (party, expected) in [(&expired, "expired on"), (&server_only, "clientAuth")] {
        let der = pem::certificates(&party.certificate).unwrap();
        let warnings = identity::warnings(
            &certificate::parse(&der[0]).unwrap(),
            Role::Client,
            1_700_000_000,
        );
        assert!(
            matches!(&warnings[..], [it] if it.contains(expected)),
            "{warnings:?}"
        );
    }
}

fn with_stores(key_store: &str, trust_store: &str, more: &[(&str, &str)]) -> SecuritySettings {
    let stores = [
        (KEY_STORE, &*fixture(key_store)),
        (TRUST_STORE, &fixture(trust_store)),
        ("ssl.keystore.password", PASSWORD),
        ("ssl.key.password", PASSWORD),
        ("ssl.truststore.password", PASSWORD),
        REQUIRED,
    ];
    settings(&[&stores, more].concat())
}

#[test]
#[ignore = "gate"]
fn the_stores_of_openssl_keytool_and_bouncy_castle_work() {
    for (key_store, trust_store, more) in [
        ("openssl.p12", "keytool-trust.p12", (VERSIONS, "TLSv1.3")),
        ("bouncy-castle.p12", "bouncy-castle-trust.p12", REQUIRED),
        (
            "keytool.jks",
            "trust.jks",
            ("ssl.key.password", "schlüssel"),
        ),
        ("openssl.p12", "trust.jks", ("ssl.truststore.password", "")),
        (
            "openssl-legacy.p12",
            "openssl-trust.p12",
            (VERSIONS, "TLSv1.2"),
        ),
        (
            "encrypted.pem",
            "openssl-trust-unencrypted.p12",
            ("ssl.truststore.password", ""),
        ),
        (
            "encrypted-legacy.pem",
            "ca.pem",
            (
                "ssl.cipher.suites",
                "TLS_RSA_WITH_NULL_MD5,TLS_CHACHA20_POLY1305_SHA256",
            ),
        ),
    ] {
        let both = with_stores(key_store, trust_store, &[more]);
        assert_eq!(
            handshake(&both, &both, "localhost").unwrap(),
            FIXTURE_PRINCIPAL,
            "{key_store}"
        );
    }
    let both = with_stores("keytool.p12", "keytool.p12", &[]);
    assert_eq!(
        handshake(&both, &both, "localhost").unwrap(),
        "User:CN=localhost"
    );
}

#[test]
fn a_version_1_certificate_needs_its_issuers_signature_and_its_own_key() {
    let own = with_stores("encrypted.pem", "ca.pem", &[]);
    let namesake = Party::new("test-ca", None, as_authority);
    let client = settings(&[(TRUSTED, &namesake.certificate)]);
    assert_fails(handshake(&own, &client, "localhost"), "BadSignature");
    assert_fails(handshake(&own, &own, "other"), "NotValidForName");

    let certified = |settings| {
        Identity::load(settings, Role::Client)
            .unwrap()
            .unwrap()
            .certified
    };
    let (chain, other) = (
        certified(&own).cert.clone(),
        namesake.settings(&namesake, &[]),
    );
    let trust = Trust::load(&own).unwrap().unwrap();
    let far_future =
        rustls::pki_types::UnixTime::since_unix_epoch(std::time::Duration::from_secs(1 << 36));
    let peer = trust::Peer {
        role: Role::Client,
        host: None,
        now: far_future,
    };
    assert_fails(trust.verify(&chain[0], &[], peer), "Expired");
    let mut config = (*ClientTls::load(&own).unwrap().config()).clone();
    let mismatched = CertifiedKey::new(chain, Arc::clone(&certified(&other).key));
    config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(mismatched));
    let client = ClientTls {
        config: Arc::new(config),
    };
    for version in ["TLSv1.2", "TLSv1.3"] {
        let server = ServerTls::load(
            &with_stores("encrypted.pem", "ca.pem", &[(VERSIONS, version)]),
            false,
        );
        assert_fails(
            exchange(&server.unwrap(), client.connect("localhost").unwrap()),
            "BadSignature",
        );
    }
}

#[test]
fn unusable_settings_name_the_key_and_what_to_do() {
    for (key_store, trust_store, change, expected) in [
        (
            "missing",
            "ca.pem",
            REQUIRED,
            "fixtures/missing) cannot be read",
        ),
        ("", "ca.pem", REQUIRED, "not a regular file"),
        ("generate.sh", "ca.pem", REQUIRED, "neither PEM nor PKCS12"),
        (
            "trust.jceks",
            "ca.pem",
            REQUIRED,
            "keytool -importkeystore -srckeystore '",
        ),
        ("trust.jks", "ca.pem", REQUIRED, "has no private key"),
        ("keytool.jks", "ca.pem", REQUIRED, "set `ssl.key.password`"),
        (
            "openssl.p12",
            "trust.jks",
            ("ssl.truststore.password", "geheim"),
            "does not open with `ssl.truststore.password`",
        ),
        ("ca.pem", "ca.pem", REQUIRED, "has no private key"),
        (
            "openssl.p12",
            "ca.pem",
            ("ssl.keystore.password", "geheim"),
            "does not open with `ssl.keystore.password`",
        ),
        (
            "bouncy-castle.p12",
            "ca.pem",
            ("ssl.keystore.password", "geheim"),
            "does not open with `ssl.keystore.password`",
        ),
        (
            "encrypted.pem",
            "ca.pem",
            ("ssl.key.password", "geheim"),
            "does not decrypt",
        ),
        (
            "encrypted-legacy.pem",
            "ca.pem",
            ("ssl.key.password", "geheim"),
            "does not decrypt",
        ),
        (
            "encrypted.pem",
            "ca.pem",
            ("ssl.key.password", ""),
            "set `ssl.key.password`",
        ),
        (
            "encrypted.pem",
            "openssl-trust.p12",
            ("ssl.truststore.password", ""),
            "is encrypted; set",
        ),
        (
            "ca.pem",
            "ca.pem",
            (KEY_STORE, "/assl.key.password=geheim"),
            "stray backslash",
        ),
    ] {
        assert_fails(
            ServerTls::load(&with_stores(key_store, trust_store, &[change]), false),
            expected,
        );
    }
    let (node, other) = (
        Party::new("node", None, |_| ()),
        Party::new("other", None, |_| ()),
    );
    for (change, expected) in [
        (
            ("ssl.keystore.key", &*other.key),
            "does not match its certificate",
        ),
        (
            ("ssl.keystore.key", "-----BEGIN PRIVATE KEY-----geheim"),
            "cut off",
        ),
        (("ssl.keystore.key", ""), "must be set together"),
        ((KEY_STORE, "/a"), "both set"),
        (
            ("ssl.keystore.type", "PKCS11"),
            "must be PEM, PKCS12 or JKS",
        ),
        ((TRUSTED, ""), "ssl.truststore.location` is not set"),
        ((TRUSTED, "geheim"), "has no certificate"),
        ((VERSIONS, "TLSv1,TLSv1.1"), "no supported version"),
        (
            ("ssl.cipher.suites", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"),
            "choose from TLS_AES_",
        ),
        ((RULES, "RULE:x"), "invalid rule"),
    ] {
        assert_fails(
            ServerTls::load(&node.settings(&node, &[REQUIRED, change]), false),
            expected,
        );
    }
    assert_fails(
        ServerTls::load(&settings(&[]), false),
        "`listener.name.a.ssl.keystore.location` is not set",
    );
}

#[test]
fn the_fingerprint_follows_settings_and_files() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let store = (KEY_STORE, file.path().to_str().unwrap());
    let before = fingerprint(&settings(&[store]));
    assert_eq!(
        fingerprint(&settings(&[store, ("num.partitions", "2")])),
        before
    );
    assert_ne!(fingerprint(&settings(&[store, REQUIRED])), before);
    std::fs::write(&file, "renewed").unwrap();
    assert_ne!(fingerprint(&settings(&[store])), before);
}
