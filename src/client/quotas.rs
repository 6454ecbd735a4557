//! DescribeClientQuotas and AlterClientQuotas, version 1.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, ApiKey, DescribeClientQuotasRequest};

use super::cluster::Cluster;
use super::connection::Client;
use super::error::ClientError;
use super::responses::{Status, read_structs, text};
use ringmain_base::compact::CollectCompact;
use ringmain_security::acl::validation::check_edges;
use ringmain_security::quota::QuotaEntity;

/// Names by entity type, such as `user`; `None` is the default of the type.
pub type Entity = BTreeMap<String, Option<String>>;

/// Limits by key, such as `producer_byte_rate`.
pub type Limits = BTreeMap<String, f64>;

/// Refuses an entity whose quota would not apply to the clients that were meant. The error is for the user.
pub fn check_new_entity(entity: &Entity) -> Result<(), String> {
    for (kind, name) in entity {
        let name = name.as_deref().unwrap_or_default();
        check_edges(&format!("the {kind}"), name)?;
        if kind == QuotaEntity::USER && name.starts_with("User:") {
            return Err("give the user's name without `User:`, not a principal".to_owned());
        }
    }
    Ok(())
}

impl Cluster {
    /// Like [`Client::alter_quotas`], and waits briefly for the change to propagate to the brokers.
    pub fn change_quotas(
        &mut self,
        entity: &Entity,
        changes: &[(&str, Option<f64>)],
    ) -> Result<(), ClientError> {
        self.with_failover(|it| it.home().alter_quotas(entity, changes))?;
        self.await_brokers(|client| {
            let shown = client.quotas()?.remove(entity).unwrap_or_default();
            Ok(changes
                .iter()
                .all(|(key, limit)| shown.get(*key) == limit.as_ref()))
        });
        Ok(())
    }
}

impl Client {
    pub fn quotas(&mut self) -> Result<BTreeMap<Entity, Limits>, ClientError> {
        let request = DescribeClientQuotasRequest::default().with_strict(false);
        let (status, entries) =
            self.call_and_read(ApiKey::DescribeClientQuotas, 1, &request, |reader| {
                let status = Status::read(reader)?;
                let entries = read_structs(reader, |reader| {
                    let entity = read_structs(reader, |reader| {
                        let kind = reader.read_string(true)?.to_owned();
                        Ok((kind, reader.read_nullable_string(true)?.map(str::to_owned)))
                    })?;
                    let limits = read_structs(reader, |reader| {
                        let key = reader.read_string(true)?.to_owned();
                        Ok((key, f64::from_bits(reader.read_u64()?)))
                    })?;
                    Ok((Entity::from_iter(entity), Limits::from_iter(limits)))
                })?;
                Ok((status, entries))
            })?;
        status.check("cannot list quotas", &[])?;
        Ok(entries.into_iter().collect_compact())
    }

    /// Applies all changes or none. `None` removes a quota.
    pub(crate) fn alter_quotas(
        &mut self,
        entity: &Entity,
        changes: &[(&str, Option<f64>)],
    ) -> Result<(), ClientError> {
        let entity = entity.iter().map(|(kind, name)| {
            EntityData::default()
                .with_entity_type(text(kind))
                .with_entity_name(name.as_deref().map(text))
        });
        let operations = changes.iter().map(|(key, limit)| {
            OpData::default()
                .with_key(text(key))
                .with_value(limit.unwrap_or_default())
                .with_remove(limit.is_none())
        });
        let entry = EntryData::default()
            .with_entity(entity.collect())
            .with_ops(operations.collect());
        let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
        let results = self.call_and_read(ApiKey::AlterClientQuotas, 1, &request, |reader| {
            read_structs(reader, |reader| {
                let status = Status::read(reader)?;
                read_structs(reader, |reader| {
                    reader.read_string(true)?;
                    reader.read_nullable_string(true).map(drop)
                })?;
                Ok(status)
            })
        })?;
        Status::first(results).check("cannot change quotas", &[])
    }
}
