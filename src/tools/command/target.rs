//! What a destructive command is about to change, for its prompt or its notice. `output` prints those.

use std::io::{self, IsTerminal};

/// A cluster or a schema registry.
#[derive(Debug)]
pub struct Target {
    pub(crate) description: String,
    pub(crate) is_from_profile: bool,
}

impl Target {
    /// `find_id` is called only if somebody may see the id, so that a script without a profile sends no further request.
    pub(super) fn cluster(
        address: &str,
        profile: Option<&str>,
        find_id: impl FnOnce() -> Option<String>,
    ) -> Self {
        let may_be_shown = profile.is_some() || io::stdin().is_terminal();
        match may_be_shown.then(find_id).flatten() {
            Some(id) => Self::new(&format!("cluster {id}"), address, profile),
            None => Self::new("the cluster", address, profile),
        }
    }

    pub(super) fn new(what: &str, address: &str, profile: Option<&str>) -> Self {
        let suffix = profile.map(|name| format!(" (profile `{name}`)"));
        Self {
            description: format!("{what} at {address}{}", suffix.unwrap_or_default()),
            is_from_profile: profile.is_some(),
        }
    }
}
