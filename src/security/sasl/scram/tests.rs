use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::sasl::credential::{ScramCredential, ScramMechanism::Sha256};
use crate::sasl::{Login, LoginError};

// The example of RFC 7677, section 3.
const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
const CLIENT_FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
const SERVER_FIRST: &str =
    "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
const CLIENT_FINAL: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
const SERVER_FINAL: &str = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

struct Server {
    credentials: Credentials,
    client_key: Vec<u8>,
}

impl Server {
    fn new() -> Self {
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let salted = Sha256.salt_password("pencil", &salt, 4096);
        let stored = ScramCredential::from_salted_password(Sha256, &salted, salt, 4096);
        Self {
            credentials: Credentials::new(Arc::new(move |user, _| {
                (user == "user").then(|| stored.clone())
            })),
            client_key: Sha256.client_key(&salted),
        }
    }

    fn challenge(&self, first: &str) -> Result<(Challenged, String), LoginError> {
        self.credentials.challenge(Sha256, first, SERVER_NONCE)
    }

    /// Signs the messages as given, with the right password.
    fn log_in(&self, first: &str, without_proof: &str) -> Result<Login, LoginError> {
        let (challenged, challenge) = self.challenge(first)?;
        let bare = first.splitn(3, ',').last().unwrap();
        let signed = format!("{bare},{challenge},{without_proof}");
        let signature = Sha256.hmac(&Sha256.hash(&self.client_key), signed.as_bytes());
        let proof = STANDARD.encode(xor(&self.client_key, &signature));
        Ok(challenged.verify(&format!("{without_proof},p={proof}"))?.1)
    }
}

#[test]
fn both_sides_reproduce_rfc_7677() {
    let (challenged, challenge) = Server::new().challenge(CLIENT_FIRST).unwrap();
    assert_eq!(challenge, SERVER_FIRST);
    assert_eq!(
        challenged.verify(CLIENT_FINAL),
        Ok((SERVER_FINAL.to_owned(), Login::of_user("user")))
    );

    let (started, first) =
        Arc::new(Password::new(Sha256, "pencil")).start("user", CLIENT_NONCE.into());
    let (proved, last) = started.prove(SERVER_FIRST.as_bytes()).unwrap();
    assert_eq!((&*first, &*last), (CLIENT_FIRST, CLIENT_FINAL));
    assert_eq!(proved.verify(SERVER_FINAL.as_bytes()), Ok(()));
}

#[test]
fn the_server_accepts_what_kafkas_clients_send_and_no_more() {
    let server = Server::new();
    let nonce = format!("{CLIENT_NONCE}{SERVER_NONCE}");
    let table = [
        ("n,,n=user", "", format!("{CLIENT_NONCE}{nonce}"), None),
        ("n,a=user,n=user", "", nonce.clone(), None),
        (
            "n,,n=user",
            ",tokenauth=false,x=y",
            format!("{nonce},z=1"),
            None,
        ),
        ("n,,n=user", "", format!("x{nonce}"), Some("wrong nonce")),
        ("n,,n=user", "", CLIENT_NONCE.into(), Some("wrong nonce")),
        (
            "n,,n=user",
            ",tokenauth=TRUE",
            nonce.clone(),
            Some("delegation"),
        ),
        (
            "n,a=admin,n=user",
            "",
            nonce.clone(),
            Some("authorization id"),
        ),
        ("n,,n=other", "", nonce.clone(), Some("no credential")),
        ("n,,n=us=er", "", nonce.clone(), Some("malformed")),
        ("n,,m=x,n=user", "", nonce.clone(), Some("malformed")),
        ("p=tls-unique,,n=user", "", nonce.clone(), Some("malformed")),
    ];
    for (start, extensions, nonce, refusal) in table {
        let first = format!("{start},r={CLIENT_NONCE}{extensions}");
        match (server.log_in(&first, &format!("c=biws,r={nonce}")), refusal) {
            (Ok(login), None) => assert_eq!(login.principal, "User:user"),
            (Err(error), Some(reason)) if error.reason.contains(reason) => {}
            other => panic!("{first} {nonce}: {other:?}"),
        }
    }
    let overlong = format!("{CLIENT_FIRST}{}", "x".repeat(MAX_MESSAGE_BYTES));
    assert!(server.challenge(&overlong).is_err());
}

#[test]
fn a_proof_is_good_only_whole_and_for_its_own_exchange() {
    let server = Server::new();
    let (start, proof) = CLIENT_FINAL.split_once(",p=").unwrap();
    let proof = STANDARD.decode(proof).unwrap();
    for wrong in [
        Vec::new(),
        proof[..31].to_vec(),
        [&proof[..], &[0]].concat(),
        vec![0; 32],
    ] {
        let challenged = server.challenge(CLIENT_FIRST).unwrap().0;
        assert!(
            challenged
                .verify(&format!("{start},p={}", STANDARD.encode(wrong)))
                .is_err()
        );
    }
    let later = server
        .credentials
        .challenge(Sha256, CLIENT_FIRST, &new_nonce());
    assert!(later.unwrap().0.verify(CLIENT_FINAL).is_err());
}

#[test]
fn an_unknown_user_gets_a_stable_salt_of_its_own() {
    let server = Server::new();
    let challenge = |user| server.challenge(&format!("n,,n={user},r=x")).unwrap().1;
    assert_eq!(challenge("a"), challenge("a"));
    assert_ne!(challenge("a"), challenge("b"));
}

#[test]
fn the_client_refuses_a_server_that_breaks_the_rules() {
    let password = Arc::new(Password::new(Sha256, "pencil"));
    let prove = |first: &str| {
        password
            .start("user", CLIENT_NONCE.into())
            .0
            .prove(first.as_bytes())
    };
    for (from, to) in [
        ("4096", "4095"),
        ("4096", "16385"),
        ("rOpr", "x"),
        (SERVER_NONCE, ""),
        (",s=", ","),
    ] {
        assert!(prove(&SERVER_FIRST.replace(from, to)).is_err(), "{to}");
    }
    for last in [
        "",
        "v=",
        "e=invalid-proof",
        &SERVER_FINAL.replace("6rri", "7rri"),
    ] {
        assert!(
            prove(SERVER_FIRST)
                .unwrap()
                .0
                .verify(last.as_bytes())
                .is_err(),
            "{last}"
        );
    }
    // The cached keys belong to one salt.
    assert!(prove(&SERVER_FIRST.replace("W22Z", "AAAA")).is_ok());
    assert_eq!(prove(SERVER_FIRST).unwrap().1, CLIENT_FINAL);
}
