//! Resolves the placeholders and the JAAS file of an invalid configuration.
//!
//! Each is loaded in its own minimal configuration, so that no other error hides its value from the redactor.

use std::collections::BTreeSet;
use std::ffi::OsString;

use ringmain_config::load::ExtraSources;
use ringmain_config::load::written::Written;
use ringmain_config::{BrokerConfig, Entries, Overrides, jaas};

/// A setting that accepts any text.
const CARRIER: &str = "ssl.key.password";

/// Returns keys and their resolved values. Blocks to read files.
pub fn values(written: &[&Written], extra: &ExtraSources) -> Vec<(String, String)> {
    let mut values = of_placeholders(written, &extra.environment);
    if extra.reads_environment {
        values.extend(of_jaas_file(written, &extra.environment));
    }
    values
}

fn of_placeholders(
    written: &[&Written],
    environment: &[(OsString, OsString)],
) -> Vec<(String, String)> {
    let mut values = Vec::new();
    for Written { key, value, .. } in written {
        let starts = value.split("${").skip(1);
        for (placeholder, _) in starts.filter_map(|it| it.split_once('}')) {
            let provider = placeholder.split(':').next().unwrap_or_default();
            let prefix = format!("config.providers.{provider}.");
            let parameters = written.iter().filter(|it| it.key.starts_with(&prefix));
            let parameters = parameters.map(|it| format!("{}={}", it.key, it.value));
            let own = [
                format!("config.providers={provider}"),
                format!("{CARRIER}=${{{placeholder}}}"),
            ];
            let resolved = load(&ExtraSources {
                assignments: parameters.chain(own).collect(),
                environment: environment.to_vec(),
                reads_environment: false,
            })
            .remove(CARRIER);
            values.extend(resolved.map(|it| (key.clone(), it)));
        }
    }
    values
}

/// The file may have a section for each listener.
fn of_jaas_file(
    written: &[&Written],
    environment: &[(OsString, OsString)],
) -> Vec<(String, String)> {
    let lists = ["listeners", "listener.security.protocol.map"];
    let lists = written.iter().filter(|it| lists.contains(&it.key.as_str()));
    let items = lists.flat_map(|it| it.value.split(','));
    let names = items.filter_map(|it| Some(it.split_once(':')?.0.trim()));
    let names: BTreeSet<&str> = names.chain(["SASL_PLAINTEXT"]).collect();
    let options = environment.iter().filter(|it| it.0 == "KAFKA_OPTS");
    let entries = names.into_iter().flat_map(|name| {
        load(&ExtraSources {
            assignments: vec![
                format!("listeners={name}://127.0.0.1:0"),
                format!("listener.security.protocol.map={name}:SASL_PLAINTEXT"),
            ],
            environment: options.clone().cloned().collect(),
            reads_environment: true,
        })
    });
    entries.filter(|it| it.0.ends_with(jaas::KEY)).collect()
}

fn load(sources: &ExtraSources) -> Entries {
    let loaded = BrokerConfig::load_with(Overrides::default(), sources, |_| false);
    loaded
        .map(|it| it.0.settings.static_entries)
        .unwrap_or_default()
}
