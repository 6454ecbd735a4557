//! Client quotas, and which quota applies to a client.

pub mod buckets;

mod entity;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ringmain_base::shared_map::SharedMap;

pub use entity::{EntityName, QuotaEntity, QuotaKey, QuotaValue};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum QuotaKind {
    /// `producer_byte_rate`
    Produce,
    /// `consumer_byte_rate`
    Fetch,
    /// `request_percentage`
    RequestTime,
    /// `controller_mutation_rate`
    Mutation,
}

/// The quota that applies to a request, and how it is shared among clients.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Quota {
    /// In the unit of its key.
    pub limit: f64,
    /// Each user has its own budget.
    pub(crate) is_per_user: bool,
    /// Each client id has its own budget.
    pub(crate) is_per_client_id: bool,
}

pub type QuotaValues = BTreeMap<QuotaKey, QuotaValue>;

/// `None` removes a quota.
pub type QuotaEdits = BTreeMap<QuotaKey, Option<QuotaValue>>;

/// All quotas of the cluster.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct QuotaSet {
    entities: SharedMap<Arc<QuotaEntity>, Arc<QuotaValues>>,
    memory_bytes: usize,
}

impl QuotaSet {
    pub fn is_empty(&self) -> bool {
        self.entities.is_empty()
    }

    /// The most specific quota, in Kafka's order of precedence. `user` is a principal's name, without `User:`. Does not
    /// allocate.
    pub fn find(&self, kind: QuotaKind, user: &str, client_id: &str) -> Option<Quota> {
        let key = match kind {
            QuotaKind::Produce => QuotaKey::ProducerByteRate,
            QuotaKind::Fetch => QuotaKey::ConsumerByteRate,
            QuotaKind::RequestTime => QuotaKey::RequestPercentage,
            QuotaKind::Mutation => QuotaKey::ControllerMutationRate,
        };
        // By name, then the default, then without this part.
        let choices = |name| [Some(Some(name)), Some(None), None];
        for user in choices(user) {
            for client_id in choices(client_id) {
                let wanted = Some((user, client_id));
                let mut from = self.entities.iter_from(|it| it.client_parts() < wanted);
                if let Some((entity, values)) = from.next()
                    && entity.client_parts() == wanted
                    && let Some(value) = values.get(&key)
                {
                    return Some(Quota {
                        limit: value.get(),
                        is_per_user: user.is_some(),
                        is_per_client_id: client_id.is_some(),
                    });
                }
            }
        }
        None
    }

    /// `connection_creation_rate` of the address, or the default for addresses.
    pub fn connection_rate(&self, address: IpAddr) -> Option<f64> {
        [Some(address.to_canonical()), None]
            .into_iter()
            .find_map(|address| {
                let values = self.get(&QuotaEntity::Ip(address))?;
                Some(values.get(&QuotaKey::ConnectionCreationRate)?.get())
            })
    }

    pub fn get(&self, entity: &QuotaEntity) -> Option<&QuotaValues> {
        self.entities.get(entity).map(|it| &**it)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, &QuotaValues)> {
        self.entities
            .iter()
            .map(|(entity, values)| (&**entity, &**values))
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Returns whether anything has changed.
    pub(crate) fn edit(&mut self, entity: &QuotaEntity, edits: &QuotaEdits) -> bool {
        let before = self.get(entity).cloned().unwrap_or_default();
        let mut values = before.clone();
        for (key, value) in edits {
            match value {
                Some(value) => values.insert(*key, *value),
                None => values.remove(key),
            };
        }
        if values == before {
            return false;
        }
        if values.is_empty() {
            self.entities.remove(entity);
            self.memory_bytes -= entity.memory_bytes();
        } else if self
            .entities
            .insert(Arc::new(entity.clone()), Arc::new(values))
            .is_none()
        {
            self.memory_bytes += entity.memory_bytes();
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(quotas: &mut QuotaSet, entity: &QuotaEntity, key: QuotaKey, value: Option<f64>) {
        let value = value.map(|it| QuotaValue::new(key, it).unwrap());
        assert!(quotas.edit(entity, &[(key, value)].into()));
        assert!(!quotas.edit(entity, &[(key, value)].into()));
    }

    #[test]
    fn the_most_specific_quota_applies() {
        let named = |name: &str| Some(EntityName::Named(name.to_owned()));
        let default = || Some(EntityName::Default);
        let by_precedence = [
            (named("alice"), named("app")),
            (named("alice"), default()),
            (named("alice"), None),
            (default(), named("app")),
            (default(), default()),
            (default(), None),
            (None, named("app")),
            (None, default()),
        ];
        let entity = |(user, client_id)| QuotaEntity::Client { user, client_id };
        let mut quotas = QuotaSet::default();
        let key = QuotaKey::ProducerByteRate;
        set(
            &mut quotas,
            &QuotaEntity::Ip(None),
            QuotaKey::ConnectionCreationRate,
            Some(9.0),
        );
        for (rank, parts) in (1..).zip(&by_precedence) {
            set(
                &mut quotas,
                &entity(parts.clone()),
                key,
                Some(f64::from(rank)),
            );
        }
        assert_eq!(quotas.find(QuotaKind::Fetch, "alice", "app"), None);
        assert_eq!(
            quotas.find(QuotaKind::Produce, "bob", "").unwrap().limit,
            5.0
        );
        for (rank, parts) in (1..).zip(by_precedence) {
            let expected = Quota {
                limit: f64::from(rank),
                is_per_user: parts.0.is_some(),
                is_per_client_id: parts.1.is_some(),
            };
            assert_eq!(
                quotas.find(QuotaKind::Produce, "alice", "app"),
                Some(expected)
            );
            set(&mut quotas, &entity(parts), key, None);
        }
        set(
            &mut quotas,
            &QuotaEntity::Ip(None),
            QuotaKey::ConnectionCreationRate,
            None,
        );
        assert!(quotas.is_empty() && quotas.memory_bytes() == 0);
    }

    #[test]
    fn an_address_has_its_own_connection_rate_or_the_default() {
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        let key = QuotaKey::ConnectionCreationRate;
        let mut quotas = QuotaSet::default();
        set(
            &mut quotas,
            &QuotaEntity::Ip(Some(address("192.0.2.1"))),
            key,
            Some(5.0),
        );
        assert_eq!(quotas.connection_rate(address("192.0.2.2")), None);
        set(&mut quotas, &QuotaEntity::Ip(None), key, Some(7.0));
        assert_eq!(quotas.connection_rate(address("192.0.2.2")), Some(7.0));
        assert_eq!(
            quotas.connection_rate(address("::ffff:192.0.2.1")),
            Some(5.0)
        );
    }

    #[test]
    fn a_stored_value_is_read_back_exactly() {
        for number in [0.1 + 0.2, 1e-300, 51.248_178_375_505_404, f64::MAX] {
            let value = QuotaValue::new(QuotaKey::RequestPercentage, number).unwrap();
            let json = serde_json::to_string(&value).unwrap();
            assert_eq!(serde_json::from_str::<QuotaValue>(&json).unwrap(), value);
        }
        for json in [r#""NaN""#, r#""inf""#, r#""0""#, r#""-1""#] {
            assert!(serde_json::from_str::<QuotaValue>(json).is_err(), "{json}");
        }
    }
}
