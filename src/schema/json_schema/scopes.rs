//! Dynamic scopes, which decide where `$dynamicRef` and `$recursiveRef` lead.
//!
//! Such a reference resolves to the outermost resource on the path from the root that has its anchor. So a scope needs
//! only the first resource for each anchor. A subschema is loaded once for each such scope, and the graph has only
//! static references.

use std::collections::{BTreeMap, HashMap};

use super::Budget;
use crate::SchemaError;

/// The name under which `$recursiveAnchor` is kept. No `$dynamicAnchor` can have it.
pub(super) const RECURSIVE_ANCHOR: &str = "#";

/// An index into [`Scopes::list`]. The default has no anchors.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Scope(usize);

/// The outermost resource of each anchor.
type Bindings<'a> = BTreeMap<&'a str, usize>;

pub(super) struct Scopes<'a> {
    /// The dynamic anchors of each resource.
    anchors: HashMap<usize, Vec<&'a str>>,
    /// How many resources have each anchor. An anchor that only one resource has is effectively static.
    counts: HashMap<&'a str, usize>,
    list: Vec<Bindings<'a>>,
    by_bindings: HashMap<Bindings<'a>, Scope>,
    entered: HashMap<(Scope, usize), Scope>,
}

impl<'a> Scopes<'a> {
    pub fn new() -> Self {
        Self {
            anchors: HashMap::new(),
            counts: HashMap::new(),
            list: vec![Bindings::new()],
            by_bindings: HashMap::from([(Bindings::new(), Scope::default())]),
            entered: HashMap::new(),
        }
    }

    pub fn add_anchor(&mut self, resource: usize, name: &'a str) {
        self.anchors.entry(resource).or_default().push(name);
        *self.counts.entry(name).or_default() += 1;
    }

    /// The scope within `resource`. All anchors must have been added.
    pub fn enter(
        &mut self,
        outer: Scope,
        resource: usize,
        budget: &mut Budget,
    ) -> Result<Scope, SchemaError> {
        let Some(anchors) = self.anchors.get(&resource) else {
            return Ok(outer);
        };
        if let Some(scope) = self.entered.get(&(outer, resource)) {
            return Ok(*scope);
        }
        let mut bindings = self.list[outer.0].clone();
        let names = bindings.keys().chain(anchors);
        budget.take(names.map(|it| 32 + it.len()).sum())?;
        for name in anchors.iter().filter(|it| self.counts[**it] > 1) {
            bindings.entry(name).or_insert(resource);
        }
        let scope = *self.by_bindings.entry(bindings).or_insert_with_key(|it| {
            self.list.push(it.clone());
            Scope(self.list.len() - 1)
        });
        self.entered.insert((outer, resource), scope);
        Ok(scope)
    }

    pub fn outermost(&self, scope: Scope, anchor: &str) -> Option<usize> {
        self.list[scope.0].get(anchor).copied()
    }
}
