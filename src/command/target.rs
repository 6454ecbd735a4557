//! The cluster or registry that a destructive command is about to change, for the prompt or notice that `output`
//! prints.

use std::io::{self, IsTerminal};

/// A cluster or a schema registry.
#[derive(Debug)]
pub struct Target {
    pub(crate) description: String,
    /// Whether a profile is in use, or a variable has overridden it.
    pub(crate) is_announced: bool,
}

impl Target {
    /// `find_id` is called only if the id may be displayed, so that a script without a profile sends no extra request.
    pub(super) fn cluster(
        address: &str,
        note: Option<String>,
        find_id: impl FnOnce() -> Option<String>,
    ) -> Self {
        let may_be_shown = note.is_some() || io::stdin().is_terminal();
        match may_be_shown.then(find_id).flatten() {
            Some(id) => Self::new(&format!("cluster {id}"), address, note),
            None => Self::new("the cluster", address, note),
        }
    }

    /// `note` is from `CommandConfigArgs::profile_note`.
    pub(super) fn new(what: &str, address: &str, note: Option<String>) -> Self {
        let suffix = note.as_ref().map(|it| format!(" ({it})"));
        Self {
            description: format!("{what} at {address}{}", suffix.unwrap_or_default()),
            is_announced: note.is_some(),
        }
    }
}
