//! The filters of DescribeAcls and DeleteAcls.

use super::{Acl, Operation, PatternType, Permission, ResourceType, WILDCARD};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PatternFilter {
    /// Patterns of both types that have the filter's name.
    #[default]
    Any,
    /// All patterns that apply to the resource with the filter's name.
    Match,
    Only(PatternType),
}

/// `None` matches everything. Principals and hosts are compared as text: `*` finds only `*`.
#[derive(Debug, Clone, Copy, Default)]
pub struct AclFilter<'a> {
    pub resource: Option<ResourceType>,
    pub pattern: PatternFilter,
    pub name: Option<&'a str>,
    pub principal: Option<&'a str>,
    pub host: Option<&'a str>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

impl AclFilter<'_> {
    pub fn matches(&self, acl: &Acl) -> bool {
        self.resource.is_none_or(|it| it == acl.resource)
            && self.operation.is_none_or(|it| it == acl.operation)
            && self.permission.is_none_or(|it| it == acl.permission)
            && self.principal.is_none_or(|it| it == acl.principal)
            && self.host.is_none_or(|it| it == acl.host)
            && self.matches_pattern(acl)
    }

    fn matches_pattern(&self, acl: &Acl) -> bool {
        match (self.pattern, self.name) {
            (PatternFilter::Only(pattern), _) if pattern != acl.pattern => false,
            (_, None) => true,
            (PatternFilter::Match, Some(name)) => match acl.pattern {
                PatternType::Literal => acl.name == name || acl.name == WILDCARD,
                PatternType::Prefixed => name.starts_with(&acl.name),
            },
            (_, Some(name)) => acl.name == name,
        }
    }
}
