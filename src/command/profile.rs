//! Validates the requirements that a profile has beyond those of a `--command-config` file, so that it means the same
//! cluster wherever it is used.

use std::path::Path;

use super::admin_client::split_address;
use super::profiles::Profiles;
use ringmain_client::connection::host_of;
use ringmain_client::connector::Connector;
use ringmain_config::client::{ClientFile, ClientProperties};
use ringmain_config::jaas;

pub const BOOTSTRAP: &str = "bootstrap.servers";
pub const ADMIN: &str = "ringmain.admin.address";
pub const REGISTRY: &str = "schema.registry.url";

/// Reads a saved profile for use. The error names the profile and the remedy.
pub fn load(profiles: &Profiles, name: &str) -> Result<(ClientProperties, Connector), String> {
    profiles.require(name)?;
    let private = profiles.check_private(name);
    private.map_err(|reason| format!("profile `{name}`: {reason}"))?;
    let loaded = profiles.read(name).and_then(|file| check(&file));
    loaded.map_err(|reason| {
        format!(
            "profile `{name}`: {reason} (use `ringmain profile set` or `unset`, or edit {})",
            profiles.path(name).display()
        )
    })
}

/// Reads the key and trust stores that the file names, but makes no connection. The error quotes no value, since any
/// might be a secret.
pub fn check(file: &ClientFile) -> Result<(ClientProperties, Connector), String> {
    for (key, value) in file.entries()? {
        if let Some(what) = relative_path_in(&key, &value) {
            return Err(format!("{what} must be an absolute path, without quotes"));
        }
    }
    let properties = file.properties()?;
    let bootstrap = properties.get(BOOTSTRAP).unwrap_or_default();
    if items(bootstrap).next().is_none() {
        return Err(format!(
            "`{BOOTSTRAP}` is missing; give --bootstrap HOST:PORT to `ringmain profile`"
        ));
    }
    if !items(bootstrap).all(|it| is_address(it.split_once("://").map_or(it, |it| it.1))) {
        return Err(malformed(BOOTSTRAP, "HOST:PORT,HOST:PORT"));
    }
    if let Some(admin) = properties.get(ADMIN)
        && !split_address(admin).is_some_and(|it| is_one_word(it.1) && !it.1.contains(','))
    {
        return Err(malformed(
            ADMIN,
            "one HOST:PORT, with http:// or https:// if needed",
        ));
    }
    let urls = properties.get(REGISTRY).unwrap_or_default();
    if !items(urls).all(|it| is_one_word(it) && !it.contains('@')) {
        return Err(malformed(
            REGISTRY,
            "URL,URL, with credentials in basic.auth.user.info",
        ));
    }
    let connector = Connector::load(&properties).map_err(|error| error.to_string())?;
    Ok((properties, connector))
}

/// Whether the setting names a file by a path that depends on the working directory.
pub fn is_relative_path(key: &str, value: &str) -> bool {
    let is_path = key.contains("ssl.") && key.ends_with(".location")
        || matches!(key, "https.ca.location" | "sasl.kerberos.keytab" | "keyTab");
    // To librdkafka, `probe` means the system's certificate authorities.
    is_path && !matches!(value, "" | "probe") && Path::new(value).is_relative()
}

fn relative_path_in(key: &str, value: &str) -> Option<String> {
    if key != jaas::KEY {
        return is_relative_path(key, value).then(|| format!("`{key}`"));
    }
    let mut options = jaas::parse_entry(value).ok()?.options.into_iter();
    let (option, _) =
        options.find(|it| is_relative_path(&it.0, it.1.trim_start_matches("file:")))?;
    Some(format!("`{option}` in `{key}`"))
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|it| !it.is_empty())
}

fn is_address(text: &str) -> bool {
    host_of(text).is_ok_and(|host| is_one_word(host) && !host.contains(['@', '/']))
}

fn is_one_word(text: &str) -> bool {
    text.chars()
        .all(|it| it.is_ascii_graphic() && !matches!(it, '"' | '\'' | ';' | '#' | '='))
}

fn malformed(key: &str, form: &str) -> String {
    format!("`{key}` is malformed; write it as {form}, without quotes or a comment")
}
