//! Variables of other images that do not hold a value, but name a file that has it or a command that prints it.

use std::ffi::OsString;
use std::path::Path;

use super::images::is_image_key;
use super::unknown::is_setting;
use super::{Loading, Location};
use crate::error::Problem;
use crate::{bootstrap, cluster, environment, providers};

/// The variables that are not settings, and have a `_FILE` form in Bitnami's image.
const WITH_FILE_FORM: [&str; 5] = [
    "JAVA_TOOL_OPTIONS",
    "KAFKA_CERTIFICATE_PASSWORD",
    "KAFKA_INITIAL_CONTROLLERS",
    "KAFKA_OPTS",
    "KAFKA_TLS_TYPE",
];

/// The node runs no commands. Without their results, it would start with another identity or address.
const COMMANDS: [(&str, &str); 10] = [
    ("BROKER_ID_COMMAND", "KAFKA_NODE_ID"),
    ("CUSTOM_INIT_SCRIPT", "the variables that it would set"),
    ("HOSTNAME_COMMAND", "KAFKA_ADVERTISED_LISTENERS"),
    ("KAFKA_BROKER_ID_COMMAND", "KAFKA_NODE_ID"),
    (
        "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS_COMMAND",
        "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS",
    ),
    (
        "KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND",
        "KAFKA_CONTROLLER_QUORUM_VOTERS",
    ),
    (
        "KAFKA_INITIAL_CONTROLLERS_COMMAND",
        "KAFKA_CONTROLLER_QUORUM_VOTERS",
    ),
    ("KAFKA_NODE_ID_COMMAND", "KAFKA_NODE_ID"),
    ("PORT_COMMAND", "KAFKA_ADVERTISED_LISTENERS"),
    ("RACK_COMMAND", "KAFKA_BROKER_RACK"),
];

impl Loading {
    /// Returns the environment in which each `NAME_FILE` is replaced by `NAME`, with the file's text as its value.
    pub(super) fn read_file_variables(
        &mut self,
        environment: &[(OsString, OsString)],
    ) -> Vec<(OsString, OsString)> {
        let mut resolved = environment.to_vec();
        for (name, path) in environment.iter().filter(|it| !it.1.is_empty()) {
            let Some((name, target)) = name.to_str().and_then(|it| Some((it, target_of(it)?)))
            else {
                continue;
            };
            resolved.retain(|it| it.0 != name && it.0 != target);
            match providers::read_text(Path::new(path)) {
                Ok(text) => resolved.push((target.into(), text.trim_ascii().into())),
                // The path is not shown: it may be the password.
                Err(reason) => {
                    let sentence = format!("names no readable file: {reason}");
                    let problem = Problem::unusable("*_FILE", sentence);
                    self.problem(Some(Location::named(name)), problem);
                }
            }
        }
        resolved
    }

    /// Refuses what would change the node in another image, and has no equivalent here.
    pub(super) fn refuse_unsupported_variables(&mut self, environment: &[(OsString, OsString)]) {
        let text = |name: &str| environment::text(environment, name);
        for (name, instead) in COMMANDS.into_iter().filter(|it| text(it.0).is_some()) {
            let sentence = format!(
                "is not supported; remove it and set {instead}, for example in the container's command"
            );
            self.problem(None, Problem::unusable(name, sentence));
        }
        if text("STORAGE_FORMAT_ARGS").is_some_and(|it| it.contains("--add-scram")) {
            let sentence = "cannot add users; remove it and set KAFKA_RINGMAIN_SCRAM_INITIAL_USERS";
            self.problem(None, Problem::unusable("STORAGE_FORMAT_ARGS", sentence));
        }
        let lists = [cluster::VOTERS, bootstrap::SERVERS].map(|it| self.entries.get(it));
        let has_peers = lists.into_iter().flatten().any(|it| it.contains(','));
        if text("KAFKA_INITIAL_CONTROLLERS").is_some_and(|it| it.contains(',')) && !has_peers {
            let sentence = "does not form a cluster; list the same nodes in KAFKA_CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS";
            self.problem(
                None,
                Problem::unusable("KAFKA_INITIAL_CONTROLLERS", sentence),
            );
        }
    }
}

/// The variable that `name` gives a value to, if it is a `_FILE` variable.
fn target_of(name: &str) -> Option<&str> {
    let target = name.strip_suffix("_FILE")?;
    let is_known = |name: &str| {
        environment::key_of_variable(name).is_some_and(|it| is_setting(&it) || is_image_key(&it))
    };
    (WITH_FILE_FORM.contains(&target) || (is_known(target) && !is_known(name))).then_some(target)
}

#[cfg(test)]
mod tests {
    use super::super::tests::environment;

    #[test]
    fn a_file_variable_overrides_its_variable_with_the_files_text() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "secret\n").unwrap();
        let path = file.path().to_str().unwrap();
        let (config, warnings) = environment(&[
            ("KAFKA_CFG_LISTENERS", "SASL_PLAINTEXT://localhost:9092"),
            ("KAFKA_CLIENT_USERS", "a"),
            ("KAFKA_CLIENT_PASSWORDS", "other"),
            ("KAFKA_CLIENT_PASSWORDS_FILE", path),
            ("KAFKA_BROKER_RACK_FILE", path),
        ])
        .unwrap();
        let users = &config.settings.static_entries["sasl.jaas.config"];
        assert!(users.ends_with(r#""user_a"="secret";"#), "{warnings:?}");
        assert_eq!(config.rack.as_deref(), Some("secret"));
    }

    #[test]
    fn a_variable_that_cannot_be_honoured_is_refused() {
        for (name, value, expected) in [
            ("KAFKA_CLIENT_PASSWORDS_FILE", "/none", "no readable file"),
            ("BROKER_ID_COMMAND", "echo 2", "set KAFKA_NODE_ID"),
            ("KAFKA_NODE_ID_COMMAND", "echo 2", "set KAFKA_NODE_ID"),
            ("STORAGE_FORMAT_ARGS", "--add-scram x", "INITIAL_USERS"),
            ("KAFKA_INITIAL_CONTROLLERS", "0@a:1:x,1@b:1:y", "SERVERS"),
        ] {
            let error = environment(&[(name, value)]).unwrap_err();
            assert!(error.contains(name) && error.contains(expected), "{error}");
        }
    }
}
