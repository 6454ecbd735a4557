//! The `KafkaClient` section of the JAAS file that `KAFKA_OPTS` names. As in Kafka's tools, it supplies the credentials
//! if the client properties have none.

use std::ffi::OsStr;

use crate::security::{KERBEROS_MODULE, OAUTH_MODULE, PLAIN_MODULE, SCRAM_MODULE, jaas_entry};
use crate::{jaas, providers};

const SECTION: &str = "KafkaClient";

/// The value of `sasl.jaas.config` for `mechanism`. `None` if no file is named, or it has only other sections.
///
/// # Errors
/// The file or its section is unusable. Ignoring it could authenticate as a different user.
pub(super) fn login(kafka_options: &OsStr, mechanism: &str) -> Result<Option<String>, String> {
    let Some(path) = jaas::named_file(kafka_options) else {
        return Ok(None);
    };
    let refuse = |reason: &str| {
        let path = path.display();
        format!("the JAAS file {path}, which KAFKA_OPTS names, cannot be used: {reason}")
    };
    let sections = providers::read_text(path).and_then(|it| jaas::parse_file(&it));
    let sections = sections.map_err(|reason| refuse(&reason))?;
    let Some(entries) = sections.get(SECTION) else {
        return Ok(None);
    };
    let modules: &[&str] = match &*mechanism.to_ascii_uppercase() {
        "GSSAPI" => &[KERBEROS_MODULE],
        "OAUTHBEARER" => &[OAUTH_MODULE],
        "PLAIN" => &[PLAIN_MODULE, SCRAM_MODULE],
        _ => &[SCRAM_MODULE, PLAIN_MODULE],
    };
    let find = |module: &&str| entries.iter().find(|it| it.module == *module);
    let entry = modules.iter().find_map(find).ok_or_else(|| {
        refuse(&format!(
            "{SECTION} has no {}; add it, or correct sasl.mechanism",
            modules[0]
        ))
    })?;
    entry.check_literal().map_err(refuse)?;
    let options = (entry.options.iter()).map(|(name, value)| (name.clone(), value.as_str()));
    Ok(Some(jaas_entry(&entry.module, options)))
}
