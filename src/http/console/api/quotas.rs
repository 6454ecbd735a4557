//! Lists, sets and removes client quotas.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::check_text;
use super::paging::{ListQuery, Page, matcher};
use super::sorting::{Field, Key};
use crate::console::{ApiError, Json, Need, Query, Session};
use ringmain_base::units::parse_bytes;
use ringmain_client::Cluster;
use ringmain_client::quotas::{Entity, check_new_entity};
use ringmain_security::audit::shorten;
use ringmain_security::quota::{QuotaEntity, QuotaKey, QuotaValue};

const FIELDS: &[Field<Quota>] = &[
    ("user", |it| it.part(QuotaEntity::USER)),
    ("client-id", |it| it.part(QuotaEntity::CLIENT_ID)),
    ("ip", |it| it.part(QuotaEntity::IP)),
    ("key", |it| Key::Text(&it.key)),
    ("limit", |it| Key::Number(it.limit)),
];

#[derive(Debug, Serialize)]
pub(super) struct Quota {
    entity: Entity,
    key: String,
    limit: f64,
}

impl Quota {
    /// The default entity sorts before named entities.
    fn part(&self, kind: &str) -> Key<'_> {
        let name = self.entity.get(kind);
        name.map_or(Key::Unknown, |it| Key::Text(it.as_deref().unwrap_or("")))
    }
}

pub(super) async fn list(
    session: Session,
    Query(query): Query<ListQuery>,
) -> Result<Json<Page<Quota>>, ApiError> {
    let (window, order) = (query.window()?, query.order("user", FIELDS)?);
    let list = move |cluster: &mut Cluster| -> Result<_, ApiError> {
        let is_wanted = matcher(&query.search);
        let mut quotas = Vec::new();
        for (entity, limits) in cluster.with_retries(|it| it.home().quotas())? {
            let is_named = entity.values().flatten().any(|it| is_wanted(it));
            let wanted = limits.into_iter().filter(|it| is_named || is_wanted(&it.0));
            quotas.extend(wanted.map(|(key, limit)| Quota {
                entity: entity.clone(),
                key,
                limit,
            }));
        }
        order.sort(&mut quotas);
        Ok(Json(window.cut(quotas)))
    };
    session.kafka(Need::Describe, list).await
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Alteration {
    entity: Entity,
    /// A number, a number as text, which for bytes may have a unit, or null to remove the quota.
    quotas: BTreeMap<QuotaKey, Value>,
}

#[derive(Debug, Serialize)]
pub(super) struct Altered {
    entity: Entity,
}

pub(super) async fn alter(
    session: Session,
    Json(Alteration { mut entity, quotas }): Json<Alteration>,
) -> Result<Json<Altered>, ApiError> {
    check_entity(&mut entity)?;
    if quotas.is_empty() {
        return Err(ApiError::bad_request("nothing to change; give `quotas`"));
    }
    let mut changes = Vec::new();
    for (key, value) in &quotas {
        if entity.contains_key(QuotaEntity::IP) != (*key == QuotaKey::ConnectionCreationRate) {
            return Err(ApiError::bad_request(
                "`connection_creation_rate` is for IP addresses, and the other quotas are for users and client ids",
            ));
        }
        let limit = parse_limit(*key, value).map_err(ApiError::bad_request)?;
        changes.push((key.name(), limit));
    }
    if changes.iter().any(|it| it.1.is_some()) {
        check_new_entity(&entity).map_err(ApiError::bad_request)?;
    }
    let parts = entity.iter().map(|(kind, name)| match name {
        Some(name) => format!("{kind} {}", shorten(name)),
        None => format!("the default {kind}"),
    });
    let parts: Vec<String> = parts.collect();
    let need = Need::Change(format!("alter the quotas of {}", parts.join(" and ")));
    let alter = move |cluster: &mut Cluster| -> Result<_, ApiError> {
        cluster.change_quotas(&entity, &changes)?;
        Ok(Json(Altered { entity }))
    };
    session.kafka(need, alter).await
}

/// Also normalizes an IP address to the form in which brokers list it.
fn check_entity(entity: &mut Entity) -> Result<(), ApiError> {
    use QuotaEntity as E;
    let kinds: Vec<&str> = entity.keys().map(String::as_str).collect();
    if !matches!(
        kinds[..],
        [E::USER] | [E::CLIENT_ID] | [E::CLIENT_ID, E::USER] | [E::IP]
    ) {
        return Err(ApiError::bad_request(
            "give an `entity` with `user`, `client-id` or both, or with `ip`; a null name is the default",
        ));
    }
    for (kind, name) in entity.iter() {
        name.iter().try_for_each(|it| check_text(kind, it))?;
    }
    if let Some(Some(name)) = entity.get_mut(E::IP) {
        let address = name.parse::<IpAddr>().map_err(|_| {
            ApiError::bad_request(
                "give an IP address, such as 192.0.2.7, and no host name or range",
            )
        })?;
        *name = address.to_canonical().to_string();
    }
    Ok(())
}

fn parse_limit(key: QuotaKey, value: &Value) -> Result<Option<f64>, String> {
    let is_bytes = matches!(key, QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate);
    let number = match value {
        Value::Null => return Ok(None),
        Value::String(text) => {
            let text = text.trim();
            let text = text.strip_suffix("/s").unwrap_or(text);
            let bytes = || parse_bytes(text).ok().filter(|_| is_bytes);
            text.parse::<f64>().ok().or_else(|| Some(bytes()? as f64))
        }
        other => other.as_f64(),
    };
    let number = number.ok_or_else(|| {
        let unit = if is_bytes {
            ", or a size such as 10MiB"
        } else {
            ""
        };
        format!("give `{}` a number{unit}", key.name())
    })?;
    Ok(Some(QuotaValue::new(key, number)?.get()))
}
