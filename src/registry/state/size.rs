//! Estimates the memory that the state holds.

use serde_json::json;

use super::State;
use crate::api::parsing_memory_bytes;
use crate::content::Content;
use crate::contract::Contract;
use crate::settings::Config;

/// The overhead of one item, including its table entries.
const ITEM_BYTES: usize = 256;
/// A mode or a context, with the longest name.
const SCOPE_BYTES: usize = ITEM_BYTES + 1024;
const RETIRED_ID_BYTES: usize = 48;

impl State {
    pub fn size_bytes(&self) -> usize {
        let retired: usize = self.contexts.values().map(|it| it.retired.len()).sum();
        let scopes = self.modes.len() + self.contexts.len();
        self.counted_bytes + scopes * SCOPE_BYTES + retired * RETIRED_ID_BYTES
    }
}

pub(super) fn of_content(content: &Content) -> usize {
    let references = content.references.iter();
    let references = references.map(|it| size_of_val(it) + it.name.len() + it.subject.len());
    let Contract { metadata, rule_set } = &content.contract;
    let contract = match (metadata, rule_set) {
        (None, None) => 0,
        contract => of_tree(&json!(contract).to_string()),
    };
    ITEM_BYTES + content.text.len() + references.sum::<usize>() + contract
}

pub(super) fn of_version(subject: &str) -> usize {
    ITEM_BYTES + subject.len()
}

pub(super) fn of_config(scope: &str, config: &Config) -> usize {
    ITEM_BYTES + scope.len() + of_tree(&json!(config.members()).to_string())
}

/// Parsing holds several forms of a tree, and the state only one.
fn of_tree(json: &str) -> usize {
    parsing_memory_bytes(json) / 2
}
