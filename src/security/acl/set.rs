//! All ACLs, indexed by resource pattern, then principal, then host. A lookup is a binary search on each level.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use super::host::Network;
use super::{
    Acl, AclFilter, Caller, PatternFilter, PatternType, ResourceType, WILDCARD, WILDCARD_PRINCIPAL,
};
use ringmain_base::shared_map::SharedMap;

type ByHost = SharedMap<(Network, Arc<Acl>), ()>;
type ByName = SharedMap<Arc<str>, PatternAcls>;

/// The ACLs of one resource pattern, by principal. Never empty in a set.
#[derive(Debug, Clone, Default)]
pub(super) struct PatternAcls(SharedMap<Arc<str>, ByHost>);

/// All ACLs of the cluster, indexed for lookups.
#[derive(Debug, Clone, Default)]
pub struct AclSet {
    /// By resource type and principal.
    all: SharedMap<Arc<Acl>, Network>,
    patterns: BTreeMap<(ResourceType, PatternType), ByName>,
    memory_bytes: usize,
}

impl PartialEq for AclSet {
    fn eq(&self, other: &Self) -> bool {
        self.all == other.all
    }
}

impl AclSet {
    pub fn contains(&self, acl: &Acl) -> bool {
        self.all.get(acl).is_some()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.all.iter().map(|(acl, _)| &**acl)
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Returns whether the ACL is new.
    pub fn insert(&mut self, acl: &Acl) -> bool {
        if self.contains(acl) {
            return false;
        }
        let (shared, network) = (Arc::new(acl.clone()), Network::of_host(&acl.host));
        self.all.insert(Arc::clone(&shared), network);
        self.memory_bytes += acl.memory_bytes();
        let names = self
            .patterns
            .entry((acl.resource, acl.pattern))
            .or_default();
        update(names, &acl.name, |principals| {
            update(&mut principals.0, &acl.principal, |hosts| {
                hosts.insert((network, shared), ());
            });
        });
        true
    }

    /// Returns whether the ACL was present.
    pub fn remove(&mut self, acl: &Acl) -> bool {
        let Some(network) = self.all.remove(acl) else {
            return false;
        };
        self.memory_bytes -= acl.memory_bytes();
        if let Some(names) = self.patterns.get_mut(&(acl.resource, acl.pattern))
            && let Some(PatternAcls(principals)) = names.get_mut(acl.name.as_str())
            && let Some(hosts) = principals.get_mut(acl.principal.as_str())
        {
            hosts.remove(&(network, Arc::new(acl.clone())));
            if hosts.is_empty() {
                principals.remove(acl.principal.as_str());
            }
            if principals.is_empty() {
                names.remove(acl.name.as_str());
            }
        }
        true
    }

    /// Returns a superset of the filter's matches, without duplicates, and grouped by resource pattern. The caller
    /// applies [`AclFilter::matches`], so that it can yield during a long search without results.
    pub fn candidates<'a>(
        &'a self,
        filter: &AclFilter<'a>,
    ) -> impl Iterator<Item = &'a Acl> + use<'a> {
        let filter = *filter;
        let types = ResourceType::ALL.into_iter();
        let types = types.filter(move |it| filter.resource.is_none_or(|wanted| wanted == *it));
        let patterns = types.flat_map(
            move |resource| -> Box<dyn Iterator<Item = &'a PatternAcls> + 'a> {
                let both = PatternType::ALL.into_iter();
                match (filter.name, filter.pattern) {
                    (Some(name), PatternFilter::Match) => {
                        Box::new(self.applying_to(resource, name))
                    }
                    (Some(name), _) => {
                        Box::new(both.filter_map(move |it| self.pattern(resource, it, name)))
                    }
                    (None, _) => {
                        let names = both.filter_map(move |it| self.patterns.get(&(resource, it)));
                        Box::new(names.flat_map(|it| it.iter()).map(|(_, acls)| acls))
                    }
                }
            },
        );
        let hosts = patterns.flat_map(move |PatternAcls(principals)| {
            let from = principals
                .iter_from(move |it| filter.principal.is_some_and(|wanted| **it < *wanted));
            from.take(filter.principal.map_or(usize::MAX, |_| 1))
        });
        hosts
            .flat_map(|(_, hosts)| hosts.iter())
            .map(|((_, acl), ())| &**acl)
    }

    pub(super) fn pattern(
        &self,
        resource: ResourceType,
        pattern: PatternType,
        name: &str,
    ) -> Option<&PatternAcls> {
        self.patterns.get(&(resource, pattern))?.get(name)
    }

    /// The literal, wildcard and prefixed patterns that apply to a resource.
    pub(super) fn applying_to<'a>(
        &'a self,
        resource: ResourceType,
        name: &'a str,
    ) -> impl Iterator<Item = &'a PatternAcls> {
        let literals = [Some(name), (name != WILDCARD).then_some(WILDCARD)];
        let literals = literals
            .into_iter()
            .filter_map(move |name| self.pattern(resource, PatternType::Literal, name?));
        literals.chain(self.prefixes_of(resource, name))
    }

    /// The prefixed patterns that `name` starts with, the longest first.
    pub(super) fn prefixes_of<'a>(
        &'a self,
        resource: ResourceType,
        name: &'a str,
    ) -> impl Iterator<Item = &'a PatternAcls> {
        let names = self.patterns.get(&(resource, PatternType::Prefixed));
        let mut rest = Some(name.as_bytes());
        std::iter::from_fn(move || {
            loop {
                // Every prefix of `longest` in the set is also a prefix of the last name that does not sort after it.
                let longest = rest?;
                let (found, acls) = names?.last_before(|it| it.as_bytes() <= longest)?;
                let common = found
                    .bytes()
                    .zip(longest)
                    .take_while(|(a, b)| a == *b)
                    .count();
                if common == found.len() {
                    rest = common.checked_sub(1).map(|len| &longest[..len]);
                    return Some(acls);
                }
                rest = Some(&longest[..common]);
            }
        })
    }

    /// The caller's ACLs on all resources of a type.
    pub(super) fn of_caller<'a>(
        &'a self,
        caller: Caller<'a>,
        resource: ResourceType,
    ) -> impl Iterator<Item = &'a Acl> {
        let address = caller.address.to_canonical();
        let of_principal = move |principal: &'a str| {
            let wanted = (resource, principal);
            let from = self
                .all
                .iter_from(move |it| (it.resource, it.principal.as_str()) < wanted);
            from.take_while(move |(it, _)| (it.resource, it.principal.as_str()) == wanted)
        };
        let acls = [caller.principal, WILDCARD_PRINCIPAL]
            .into_iter()
            .flat_map(of_principal);
        acls.filter(move |(_, network)| network.contains(address))
            .map(|(acl, _)| &**acl)
    }
}

impl PatternAcls {
    /// Whether `accepts` holds for an ACL whose principal and host match the caller.
    pub fn any_of_caller(&self, caller: Caller<'_>, mut accepts: impl FnMut(&Acl) -> bool) -> bool {
        let address = caller.address.to_canonical();
        [caller.principal, WILDCARD_PRINCIPAL]
            .into_iter()
            .filter_map(|principal| self.0.get(principal))
            .any(|hosts| any_of_address(hosts, address, &mut accepts))
    }
}

/// Searches once for each size of network that occurs.
fn any_of_address(hosts: &ByHost, address: IpAddr, accepts: &mut impl FnMut(&Acl) -> bool) -> bool {
    let mut next = hosts.iter().next();
    while let Some(((Network { mask, .. }, _), ())) = next {
        if let Some(network) = mask.network_of(address)
            && hosts
                .iter_from(|(it, _)| *it < network)
                .take_while(|((it, _), ())| *it == network)
                .any(|((_, acl), ())| accepts(acl))
        {
            return true;
        }
        next = hosts.iter_from(|(it, _)| it.mask <= *mask).next();
    }
    false
}

/// Updates a key's value, starting from the default if the key is absent.
fn update<V: Clone + Default>(
    map: &mut SharedMap<Arc<str>, V>,
    key: &str,
    change: impl FnOnce(&mut V),
) {
    if let Some(value) = map.get_mut(key) {
        return change(value);
    }
    let mut value = V::default();
    change(&mut value);
    map.insert(key.into(), value);
}
