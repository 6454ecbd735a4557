//! Broker keys with a variable part, such as `listener.name.NAME.KEY` and `ringmain.core.LIST.KEY`. Loading, altering
//! and describing find a key's row through this module, so a new family needs only an entry in [`FAMILIES`].

use super::table::{self, Setting};
use super::{core_keys, listener_keys, pools};

/// Each function gets a whole key that starts with `prefix`.
pub(super) struct Family {
    pub prefix: &'static str,
    /// The row that gives the key its type, limits and update mode. It need not be in the table.
    pub setting_of: fn(&str) -> Option<&'static Setting>,
    /// Normalizes a key, so that all its spellings are equal.
    pub identity: fn(&str) -> String,
    /// What to do about a key that has no row.
    pub advice: fn(&str) -> &'static str,
}

const FAMILIES: &[Family] = &[listener_keys::FAMILY, core_keys::FAMILY, pools::FAMILY];

fn family_of(key: &str) -> Option<&'static Family> {
    FAMILIES.iter().find(|it| key.starts_with(it.prefix))
}

/// The row of any broker key.
pub fn setting_of(key: &str) -> Option<&'static Setting> {
    table::broker_setting(key).or_else(|| member_setting(key))
}

/// The row of a key that belongs to a family.
pub(super) fn member_setting(key: &str) -> Option<&'static Setting> {
    (family_of(key)?.setting_of)(key)
}

/// Equal for two spellings of one key.
pub fn identity(key: &str) -> String {
    family_of(key).map_or_else(|| key.to_owned(), |it| (it.identity)(key))
}

/// For a key without a row; `None` unless it has a family's prefix.
pub(super) fn advice(key: &str) -> Option<&'static str> {
    family_of(key).map(|it| (it.advice)(key))
}
