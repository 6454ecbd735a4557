//! Which names the reader of metrics, events or the status may see.
//!
//! **Invariant:** metrics, events and the status are always rendered for an audience, which admin HTTP derives from the
//! caller's ACLs. A text that is not known to be free of names goes only to callers who may see all names.

use std::fmt;
use std::sync::Arc;

/// The label of a sum over names that are not shown. No topic can have this name.
pub(crate) const OTHER: &str = "(other)";

/// The visible names of one resource type.
#[derive(Clone)]
pub enum Names {
    All,
    /// The names that the predicate accepts.
    Some(Arc<dyn Fn(&str) -> bool + Send + Sync>),
    /// No names. Metrics show only the sum.
    None,
}

impl Names {
    pub fn is_all(&self) -> bool {
        matches!(self, Self::All)
    }

    pub fn is_none(&self) -> bool {
        matches!(self, Self::None)
    }

    pub fn has(&self, name: &str) -> bool {
        match self {
            Self::All => true,
            Self::Some(has) => has(name),
            Self::None => false,
        }
    }

    /// Returns the metric label under which the resource is counted, or `None` if it is omitted.
    pub(crate) fn label<'a>(&self, name: &'a str) -> Option<&'a str> {
        match self {
            Self::None => Some(OTHER),
            _ => self.has(name).then_some(name),
        }
    }
}

#[derive(Clone)]
pub struct Audience {
    /// Whether the reader may describe the cluster.
    pub sees_cluster: bool,
    pub topics: Names,
    pub groups: Names,
    pub transactional_ids: Names,
    /// The topics whose settings the reader may see.
    pub topic_settings: Names,
    pub group_settings: Names,
}

impl Audience {
    pub const OWNER: Self = Self {
        sees_cluster: true,
        topics: Names::All,
        groups: Names::All,
        transactional_ids: Names::All,
        topic_settings: Names::All,
        group_settings: Names::All,
    };

    pub const UNPRIVILEGED: Self = Self {
        sees_cluster: false,
        topics: Names::None,
        groups: Names::None,
        transactional_ids: Names::None,
        topic_settings: Names::None,
        group_settings: Names::None,
    };

    /// Whether the reader may see text that could contain any name, such as a warning or the labels that clients push.
    pub(crate) fn sees_all_names(&self) -> bool {
        let kinds = [&self.topics, &self.groups, &self.transactional_ids];
        self.sees_cluster && kinds.into_iter().all(Names::is_all)
    }
}

impl fmt::Debug for Audience {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Audience").finish_non_exhaustive()
    }
}
