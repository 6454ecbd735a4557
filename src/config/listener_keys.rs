//! Settings of one listener: `listener.name.LISTENER.KEY` and `listener.name.LISTENER.MECHANISM.KEY`.

use super::families::Family;
use super::network::LISTENER_LIMITS;
use super::security::LISTENER_PREFIX;
use super::table::{self, Setting};

const MECHANISMS: [&str; 5] = [
    "plain",
    "scram-sha-256",
    "scram-sha-512",
    "oauthbearer",
    "gssapi",
];

pub(super) const ADDRESS_LIMIT_ADVICE: &str =
    "limits by address apply to the whole node; set it without `listener.name.NAME.`";

pub(super) const FAMILY: Family = Family {
    prefix: LISTENER_PREFIX,
    setting_of: |key| Some(ListenerKey::parse(key)?.setting),
    identity: canonical,
    advice,
};

pub(super) struct ListenerKey<'a> {
    pub listener: &'a str,
    mechanism: Option<&'static str>,
    /// The row of the key without its prefix.
    pub setting: &'static Setting,
}

impl<'a> ListenerKey<'a> {
    /// `None` unless a listener can have the setting that `key` ends in.
    pub fn parse(key: &'a str) -> Option<Self> {
        let (scope, setting) = split(key).filter(|(_, it)| is_per_listener(it.name))?;
        let with_mechanism = |mechanism: &'static str| {
            let start = scope.len().checked_sub(mechanism.len())?;
            let (listener, written) = scope.split_at_checked(start)?;
            // An environment variable's name cannot contain hyphens.
            let written = written.replace(['.', '_'], "-");
            let is_match =
                written.eq_ignore_ascii_case(mechanism) && is_per_mechanism(setting.name);
            Some((listener.strip_suffix('.')?, Some(mechanism))).filter(|_| is_match)
        };
        let found = MECHANISMS.into_iter().find_map(with_mechanism);
        let (listener, mechanism) = found.unwrap_or((scope, None));
        let is_in_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        (!listener.is_empty() && listener.chars().all(is_in_name)).then_some(Self {
            listener,
            mechanism,
            setting,
        })
    }

    /// The one spelling under which the key is stored and looked up.
    pub fn canonical(&self) -> String {
        self.with_listener(self.listener)
    }

    /// The canonical key for an environment variable, where `SASL_SSL` written with one underscore has become
    /// `sasl.ssl`.
    pub fn canonical_of_variable(&self) -> String {
        self.with_listener(&self.listener.replace('.', "_"))
    }

    fn with_listener(&self, listener: &str) -> String {
        let (listener, name) = (listener.to_ascii_lowercase(), self.setting.name);
        match self.mechanism {
            Some(mechanism) => format!("{LISTENER_PREFIX}{listener}.{mechanism}.{name}"),
            None => format!("{LISTENER_PREFIX}{listener}.{name}"),
        }
    }
}

pub(super) fn canonical(key: &str) -> String {
    ListenerKey::parse(key).map_or_else(|| key.to_owned(), |it| it.canonical())
}

/// Whether the key sets a per-IP connection limit for a listener. As in Kafka, listeners have no such limit.
pub(super) fn is_address_limit(key: &str) -> bool {
    split(key).is_some_and(|(_, setting)| setting.name.starts_with("max.connections.per.ip"))
}

fn advice(key: &str) -> &'static str {
    match is_address_limit(key) {
        true => ADDRESS_LIMIT_ADVICE,
        false => {
            "is no setting of a listener; `listener.name.NAME.` can precede `ssl.*`, `sasl.*`, \
             `max.connections`, `max.connection.creation.rate`, `connections.max.reauth.ms` and \
             `principal.builder.class`"
        }
    }
}

/// Splits a key into the part after `listener.name.` and the longest setting name that ends the key.
fn split(key: &str) -> Option<(&str, &'static Setting)> {
    let rest = key.strip_prefix(LISTENER_PREFIX)?;
    rest.match_indices('.')
        .find_map(|(dot, _)| Some((&rest[..dot], table::broker_setting(&rest[dot + 1..])?)))
}

fn is_per_listener(name: &str) -> bool {
    name.starts_with("ssl.")
        || name.starts_with("sasl.")
        || LISTENER_LIMITS.contains(&name)
        || matches!(
            name,
            "connections.max.reauth.ms" | "principal.builder.class" | "num.network.threads"
        )
}

fn is_per_mechanism(name: &str) -> bool {
    name == "connections.max.reauth.ms"
        || (name.starts_with("sasl.") && name != "sasl.enabled.mechanisms")
}
