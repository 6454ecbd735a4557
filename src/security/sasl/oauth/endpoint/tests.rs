use super::super::test_support::MockHttp;
use super::*;
use crate::sasl::Mechanism;
use crate::tls::ServerTls;
use ringmain_config::BrokerSettings;

const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";

const CHAIN: &str = "accepted/critical-policies";

fn stores(chain: &str) -> Vec<(String, String)> {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tls/fixtures/chains");
    vec![
        (
            "ssl.keystore.location".into(),
            format!("{folder}/{chain}.pem"),
        ),
        (
            "ssl.truststore.location".into(),
            format!("{folder}/roots.pem"),
        ),
    ]
}

fn https(client_auth: &str, responses: &[(u16, &str)]) -> MockHttp {
    https_as(CHAIN, client_auth, responses)
}

fn https_as(chain: &str, client_auth: &str, responses: &[(u16, &str)]) -> MockHttp {
    let client_auth = ("ssl.client.auth".to_owned(), client_auth.to_owned());
    let settings =
        BrokerSettings::from_static(stores(chain).into_iter().chain([client_auth]).collect());
    let tls = ServerTls::load(&SecuritySettings::of_listener(&settings, "A"), false);
    MockHttp::start_with(Some(tls.unwrap().config()), responses)
}

fn endpoint(url: &str) -> Endpoint {
    let options: Vec<_> = stores(CHAIN)
        .iter()
        .map(|(key, path)| format!("{key}=\"{path}\""))
        .collect();
    let module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
    let entry = format!("{module} required {};", options.join(" "));
    let entries = [
        (URL.to_owned(), url.to_owned()),
        (jaas::KEY.to_owned(), entry),
    ];
    let settings = SecuritySettings::of_client(entries.into_iter().collect());
    let entry = jaas::Entry::load_for(&settings, Mechanism::OAuthBearer).unwrap();
    Endpoint::load(&settings, URL, &entry).unwrap().unwrap()
}

/// The document, or the problem.
fn text(outcome: Result<Vec<u8>, FetchError>) -> String {
    outcome.map_or_else(|it| it.problem, |it| String::from_utf8(it).unwrap())
}

#[test]
fn a_key_set_is_read_through_each_kind_of_redirect() {
    let target = https("none", &[(200, "keys")]);
    for status in [301, 302, 303, 307, 308] {
        let first = MockHttp::start(&[(status, "moved?a"), (status, &target.url())]);
        let url = first.url().replace("//", "//user:secret@");
        assert_eq!(text(endpoint(&url).read()), "keys", "{status}");
        let requests = first.requests();
        assert!(requests[0].contains("Basic ") && requests[1].starts_with("GET /moved?a "));
    }
    assert!(target.requests().iter().all(|it| !it.contains("Basic ")));
}

#[test]
fn redirects_neither_leave_https_nor_go_on_for_ever() {
    let plain = MockHttp::start(&[(302, "/")]);
    let secure = https("none", &[(301, &plain.url())]);
    let problem = text(endpoint(&secure.url()).read());
    assert!(problem.contains("from HTTPS"), "{problem}");
    assert!(plain.requests().is_empty());
    let problem = text(endpoint(&plain.url()).read());
    assert!(problem.contains("more than 20 times"), "{problem}");
}

#[test]
fn only_the_configured_host_sees_the_clients_certificate() {
    let target = https("required", &[(200, "keys")]);
    let by_name = target.url().replace("127.0.0.1", "localhost");
    assert_eq!(text(endpoint(&by_name).read()), "keys");
    let first = https("required", &[(301, &target.url()), (301, &by_name)]);
    assert_eq!(text(endpoint(&first.url()).read()), "keys");
    assert!(endpoint(&first.url()).read().is_err());
    assert_eq!((first.requests().len(), target.requests().len()), (2, 2));
}

#[test]
fn the_clients_secret_follows_redirects_only_within_the_server() {
    let (issuer, other) = (MockHttp::start(&[(200, "")]), MockHttp::start(&[(200, "")]));
    let Endpoint::Http(http) = endpoint(&issuer.url()) else {
        panic!("not HTTP");
    };
    let absolute = issuer.url() + "c";
    issuer.respond(&[
        (308, "/a/"),
        (301, "b"),
        (307, &absolute),
        (200, "token"),
        (307, &other.url()),
    ]);
    assert_eq!(text(http.post_form("Basic secret", "form")), "token");
    for (request, path) in issuer.requests().iter().zip(["/", "/a/", "/a/b", "/c"]) {
        assert!(request.starts_with(&format!("POST {path} ")), "{request}");
        assert!(request.contains("Basic secret") && request.ends_with("form"));
    }
    assert!(text(http.post_form("Basic secret", "form")).contains("another server"));
    assert!(other.requests().is_empty());
}

#[test]
fn an_expired_certificate_is_worth_a_retry_and_an_unfit_one_is_not() {
    for (chain, expected) in [
        ("expired-issuer", true),
        ("encryption-only", false),
        ("forged-pss", false),
    ] {
        let server = https_as(&format!("refused/{chain}"), "none", &[(200, "keys")]);
        let error = endpoint(&server.url()).read().unwrap_err();
        assert_eq!(error.is_transient, expected, "{}", error.problem);
    }
}
