//! Commands send no secret over a plaintext connection to another host, unless the user consents.

use std::fs;

use crate::network::{Network, SUBNET};
use crate::runner::run;
use crate::security::{assert_fails, succeeded};
use crate::support::{Settings, skip, temp_dir};

const REFUSAL: &str = "would cross the network unencrypted";

#[test]
#[ignore = "gate"]
fn secrets_go_to_another_host_only_with_consent() {
    let network = match Network::enter(1) {
        Ok(network) => network,
        Err(reason) => return skip::unsupported(&skip::current_test(), &reason),
    };
    let at = format!("{SUBNET}.1:9092");
    let _broker = Settings::default()
        .wrapper(&["nsenter", &format!("--net={}", network.path(1))])
        .listen(&at)
        .admin("127.0.0.1:9644")
        .start();
    let home = temp_dir();
    let file = |name: &str, text: &str| {
        let path = home.path().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let source = file(
        "source",
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=a\nsasl.password=a-secret",
    );
    let consent = file("consent", "ringmain.plaintext.credentials=true");
    let ask = |line: &str| run(&at, &Vec::from_iter(line.split(' ')), b"b-secret");
    // With consent, each request reaches the broker, which accepts it or has its own objection.
    for (line, with_consent) in [
        (
            &*format!("link create l --source {at} --command-config {source}"),
            "expects no SASL",
        ),
        (
            &format!("link alter l --command-config {source}"),
            "no link",
        ),
        ("user create b --password-stdin", "created user"),
        ("user update b --password-stdin", "updated user"),
        ("token create", "cannot create a token"),
        ("token list", "cannot list tokens"),
        ("token expire ID", "cannot list tokens"),
        (
            "config set listener.name.a.ssl.key.password=c-secret",
            "listener.name.a",
        ),
        (
            "config set --broker 1 ssl.keystore.key=c-secret",
            "ssl.keystore.key",
        ),
    ] {
        assert_fails(ask(line), 1, REFUSAL);
        let option = match line.starts_with("link") {
            true => "--target-config",
            false => "--command-config",
        };
        let ended = ask(&format!("{line} {option} {consent}"));
        let output = format!("{}{}", ended.text(), ended.stderr);
        assert!(output.contains(with_consent), "{line}: {output}");
    }
    succeeded(ask("config set log.retention.ms=3600000"));
    let public = file("public", "security.protocol=PLAINTEXT\nclient.id=link");
    let altered = ask(&format!("link alter l --command-config {public}"));
    assert_fails(altered, 1, "no link");
    succeeded(ask(&format!(
        "kafka-script kafka-configs.sh --bootstrap-server {at} --alter --entity-type users --entity-name c \
         --add-config SCRAM-SHA-256=[password=c-secret]"
    )));
}
