//! DescribeClientQuotas and AlterClientQuotas.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, alter_client_quotas_request as alteration,
    alter_client_quotas_response as altered, describe_client_quotas_response as described,
};

use super::AdminAccess;
use super::security_changes::{authorize_cluster, commit};
use crate::broker::context::RequestContext;
use crate::broker::errors::{Refusal, ResponseError, error_fields, text};
use ringmain_base::compact::CollectCompact;
use ringmain_io::executor::yield_if_needed;
use ringmain_security::acl::Operation;
use ringmain_security::image::SecurityChange;
use ringmain_security::quota::{EntityName, QuotaEdits, QuotaEntity, QuotaKey, QuotaValue};

/// How a component of the filter matches (KIP-546).
const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_SPECIFIED: i8 = 2;

/// Entity types with their names; `None` is the default.
pub(crate) type Components<'a> = BTreeMap<&'a str, Option<&'a str>>;

pub(crate) fn refuse_describe(refusal: Refusal) -> DescribeClientQuotasResponse {
    DescribeClientQuotasResponse::default()
        .with_error_code(refusal.code.code())
        .with_error_message(Some(refusal.message))
        .with_entries(None)
}

pub(crate) async fn handle_describe(
    broker: &AdminAccess,
    context: &RequestContext,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let authorized = authorize_cluster(context, Operation::DescribeConfigs);
    if let Err(refusal) = authorized.and_then(|()| check_filter(&request.components)) {
        return refuse_describe(refusal);
    }
    let mut filter = request.components;
    for component in &mut filter {
        if component.entity_type.as_str() == QuotaEntity::IP
            && let Some(address) = component._match.as_deref().and_then(parse_address)
        {
            component._match = Some(text(&address.to_string()));
        }
    }
    let _permit = broker.describing.acquire(1).await;
    let image = broker.image();
    let mut entries = Vec::new();
    for (entity, values) in image.security().quotas.iter() {
        yield_if_needed().await;
        let components = entity.components();
        let is_met = |wanted: &ComponentData| {
            components.iter().any(|(kind, name)| {
                *kind == wanted.entity_type.as_str()
                    && (wanted.match_type == MATCH_SPECIFIED
                        || name.as_deref() == wanted._match.as_deref())
            })
        };
        if !filter.iter().all(is_met) || (request.strict && filter.len() != components.len()) {
            continue;
        }
        let entity = components.iter().map(|(kind, name)| {
            described::EntityData::default()
                .with_entity_type(text(kind))
                .with_entity_name(name.as_deref().map(text))
        });
        let values = values.iter().map(|(key, value)| {
            described::ValueData::default()
                .with_key(text(key.name()))
                .with_value(value.get())
        });
        entries.push(
            described::EntryData::default()
                .with_entity(entity.collect())
                .with_values(values.collect()),
        );
    }
    DescribeClientQuotasResponse::default().with_entries(Some(entries))
}

pub(crate) fn check_filter(components: &[ComponentData]) -> Result<(), Refusal> {
    let invalid = |message: String| Err(Refusal::invalid(&message));
    let mut kinds = BTreeSet::new();
    for component in components {
        let kind = component.entity_type.as_str();
        if kind.is_empty() {
            return invalid("An entity type is empty.".to_owned());
        }
        if !kinds.insert(kind) {
            return invalid(format!(
                "The entity type {kind} stands in the filter twice."
            ));
        }
        if !["user", "client-id", "ip"].contains(&kind) {
            let message = format!("There is no entity type {kind}.");
            return Err(Refusal::new(ResponseError::UnsupportedVersion, &message));
        }
        match (component.match_type, &component._match) {
            (MATCH_EXACT, Some(_)) | (MATCH_DEFAULT | MATCH_SPECIFIED, None) => {}
            (MATCH_EXACT, None) => return invalid("An exact match needs a name.".to_owned()),
            (MATCH_DEFAULT | MATCH_SPECIFIED, Some(_)) => {
                return invalid("Only an exact match has a name.".to_owned());
            }
            (other, _) => return invalid(format!("There is no match type {other}.")),
        }
    }
    if kinds.contains("ip") && kinds.len() > 1 {
        return invalid("An ip cannot be combined with a user or client-id.".to_owned());
    }
    Ok(())
}

/// One result for each distinct entity. An entity that is named twice is not changed.
pub(crate) async fn handle_alter(
    broker: &AdminAccess,
    context: &RequestContext,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let authorized = authorize_cluster(context, Operation::AlterConfigs);
    let mut changes = BTreeMap::new();
    for entry in &request.entries {
        yield_if_needed().await;
        let components = entry
            .entity
            .iter()
            .map(|it| (it.entity_type.as_str(), it.entity_name.as_deref()));
        let components: Components<'_> = components.collect_compact();
        let change = authorized.clone().and_then(|()| {
            if changes.contains_key(&components) {
                return Err(Refusal::invalid(
                    "The entity is named twice in the request.",
                ));
            }
            let entity = parse_entity(&components)?;
            let edits = parse_edits(&entity, &entry.ops)?;
            Ok(SecurityChange::QuotasEdited { entity, edits })
        });
        changes.insert(components, change);
    }
    let (entities, changes): (Vec<_>, Vec<_>) = changes.into_iter().unzip();
    let results = commit(broker, context, changes, request.validate_only).await;
    let entries = entities
        .into_iter()
        .zip(results)
        .map(|(components, result)| {
            let entity = components.into_iter().map(|(kind, name)| {
                altered::EntityData::default()
                    .with_entity_type(text(kind))
                    .with_entity_name(name.map(text))
            });
            let (code, message) = error_fields(result);
            altered::EntryData::default()
                .with_error_code(code)
                .with_error_message(message)
                .with_entity(entity.collect())
        });
    AlterClientQuotasResponse::default().with_entries(entries.collect())
}

fn parse_address(name: &str) -> Option<IpAddr> {
    name.parse().ok().map(|it: IpAddr| it.to_canonical())
}

/// Returns `None` if the components do not form a valid entity.
pub fn entity_of(components: &Components<'_>) -> Option<QuotaEntity> {
    parse_entity(components).ok()
}

fn parse_entity(components: &Components<'_>) -> Result<QuotaEntity, Refusal> {
    for (kind, name) in components {
        if ![QuotaEntity::USER, QuotaEntity::CLIENT_ID, QuotaEntity::IP].contains(kind) {
            return Err(Refusal::invalid(&format!(
                "Unhandled client quota entity type: {kind}"
            )));
        }
        if *name == Some("") {
            return Err(Refusal::invalid(&format!("Empty {kind} not supported")));
        }
    }
    let part = |kind: &str| {
        let name = components.get(kind)?;
        Some(name.map_or(EntityName::Default, |it| EntityName::Named(it.to_owned())))
    };
    match (components.get(QuotaEntity::IP), components.len()) {
        (None, 0) => Err(Refusal::invalid("Invalid empty client quota entity")),
        (None, _) => Ok(QuotaEntity::Client {
            user: part(QuotaEntity::USER),
            client_id: part(QuotaEntity::CLIENT_ID),
        }),
        (Some(None), 1) => Ok(QuotaEntity::Ip(None)),
        (Some(Some(name)), 1) => match parse_address(name) {
            Some(address) => Ok(QuotaEntity::Ip(Some(address))),
            None => Err(Refusal::invalid(&format!(
                "{name} is not a valid IP address. Host names are not resolved; give the address."
            ))),
        },
        (Some(_), _) => Err(Refusal::invalid(
            "An ip cannot be combined with a user or client-id.",
        )),
    }
}

fn parse_edits(
    entity: &QuotaEntity,
    operations: &[alteration::OpData],
) -> Result<QuotaEdits, Refusal> {
    let (mut edits, mut seen) = (QuotaEdits::new(), BTreeSet::new());
    for operation in operations {
        let name = operation.key.as_str();
        if !seen.insert(name) {
            return Err(Refusal::invalid(&format!("Duplicate quota key {name}")));
        }
        let key = QuotaKey::from_name(name).filter(|it| it.applies_to(entity));
        match (key, operation.remove) {
            // Kafka does not validate the key of a removal.
            (None, true) => {}
            (None, false) => {
                return Err(Refusal::invalid(&format!(
                    "Invalid configuration key {name}"
                )));
            }
            (Some(key), true) => {
                edits.insert(key, None);
            }
            (Some(key), false) => {
                let value =
                    QuotaValue::new(key, operation.value).map_err(|it| Refusal::invalid(&it))?;
                edits.insert(key, Some(value));
            }
        }
    }
    Ok(edits)
}
