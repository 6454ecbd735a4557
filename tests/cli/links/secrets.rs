//! A link's credentials in the metadata file.

use std::fs;

use super::*;

const MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

#[test]
#[ignore = "gate, release"]
fn replaced_and_deleted_credentials_leave_the_metadata_file() {
    let passwords = ["first-password", "second-password"];
    let source = Settings::default().config(&format!(
        "{SETTINGS}listeners = 'SASL_PLAINTEXT://127.0.0.1:0'\nsasl.enabled.mechanisms = 'PLAIN'\n\
         listener.name.sasl_plaintext.plain.sasl.jaas.config = '{MODULE} user_u0=\"{}\" user_u1=\"{}\";'",
        passwords[0], passwords[1]
    ));
    let pair = Pair {
        source: source.start(),
        target: Settings::default().config(SETTINGS).start(),
    };
    let folder = temp_dir();
    let [first, second] = [0, 1].map(|user| {
        let path = folder.path().join(format!("{user}.properties"));
        let properties = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
             sasl.jaas.config={MODULE} username=\"u{user}\" password=\"{}\";",
            passwords[user]
        );
        fs::write(&path, properties).unwrap();
        format!("--command-config {}", path.display())
    });
    let stored = || {
        let bytes = fs::read(pair.target.data_dir().join("metadata/quorum.log")).unwrap();
        passwords.map(|it| String::from_utf8_lossy(&bytes).contains(it))
    };
    pair.create(&first);
    assert_eq!(stored(), [true, false]);
    output(&pair.target, &format!("link alter l {second}"));
    wait_equal("the stored passwords", [false, true], stored);
    output(&pair.target, "link abort l --yes");
    wait_equal("the stored passwords", [false, false], stored);
}
