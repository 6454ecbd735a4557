//! Creates, alters and deletes topics.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{CHANGE_TIMEOUT_MS, check_topic_name, configs, find_topic, internal_topics};
use crate::console::{ApiError, Json, Need, Path, Session};
use ringmain_client::configs::ConfigChange;
use ringmain_client::{Cluster, NewTopic};
use ringmain_config::units::plain_topic_value;

#[derive(Debug, Serialize)]
pub(super) struct Changed {
    name: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Creation {
    name: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    configs: BTreeMap<String, String>,
}

pub(super) async fn create(
    session: Session,
    Json(mut body): Json<Creation>,
) -> Result<Json<Changed>, ApiError> {
    check_topic_name(&body.name)?;
    internal_topics::refuse(&body.name, "create")?;
    check_count("partitions", body.partitions)?;
    check_count("replication_factor", body.replication_factor.map(i32::from))?;
    configs::check_sizes(body.configs.iter().map(|(name, value)| (name, Some(value))))?;
    for (name, value) in &mut body.configs {
        *value = plain_topic_value(name, value).map_err(ApiError::bad_request)?;
    }
    let need = Need::Change(format!("create topic {}", body.name));
    let create = move |cluster: &mut Cluster| -> Result<_, ApiError> {
        let configs: Vec<_> = body.configs.into_iter().collect();
        let topic = NewTopic {
            name: &body.name,
            partitions: body.partitions.unwrap_or(-1),
            replication_factor: body.replication_factor.unwrap_or(-1),
            configs: &configs,
        };
        // So that `await_metadata` knows the current brokers.
        cluster.live_brokers()?;
        cluster.home().create_topic(&topic, CHANGE_TIMEOUT_MS)?;
        cluster.await_metadata(&body.name, |partitions| partitions > 0);
        Ok(Json(Changed { name: body.name }))
    };
    session.kafka(need, create).await
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Alteration {
    partitions: Option<i32>,
    #[serde(default)]
    configs: BTreeMap<String, Option<String>>,
}

pub(super) async fn alter(
    session: Session,
    Path(name): Path<String>,
    Json(body): Json<Alteration>,
) -> Result<Json<Changed>, ApiError> {
    check_topic_name(&name)?;
    check_count("partitions", body.partitions)?;
    let partitions = body.partitions;
    let changes = configs::changes(body.configs, plain_topic_value)?;
    if partitions.is_none() && changes.is_empty() {
        return Err(ApiError::bad_request(
            "nothing to change; give `partitions`, `configs` or both",
        ));
    }
    let need = Need::Change(format!("alter topic {name}"));
    let alter = move |cluster: &mut Cluster| -> Result<_, ApiError> {
        let current = find_topic(cluster, &name)?.partitions.len();
        let count = partitions.filter(|it| *it as usize != current);
        apply(cluster, &name, count, &changes)?;
        Ok(Json(Changed { name }))
    };
    session.kafka(need, alter).await
}

/// The settings change atomically, so only the new partition count needs validating in advance. It is applied last,
/// since it cannot be undone.
fn apply(
    cluster: &mut Cluster,
    name: &str,
    count: Option<i32>,
    changes: &[ConfigChange],
) -> Result<(), ApiError> {
    let home = cluster.home();
    if let Some(count) = count {
        internal_topics::refuse(name, "add partitions to")?;
        home.create_partitions(name, count, CHANGE_TIMEOUT_MS, true)?;
    }
    if !changes.is_empty() {
        home.alter_topic_configs(name, changes)?;
    }
    let Some(count) = count else {
        return Ok(());
    };
    if let Err(error) = home.create_partitions(name, count, CHANGE_TIMEOUT_MS, false) {
        let mut error = ApiError::from(error);
        if !changes.is_empty() {
            error.message.push_str("; its settings were changed");
        }
        return Err(error);
    }
    cluster.await_metadata(name, |partitions| partitions >= count as usize);
    Ok(())
}

pub(super) async fn delete(
    session: Session,
    Path(name): Path<String>,
) -> Result<Json<Changed>, ApiError> {
    check_topic_name(&name)?;
    internal_topics::refuse(&name, "delete")?;
    let need = Need::Change(format!("delete topic {name}"));
    let delete = move |cluster: &mut Cluster| -> Result<_, ApiError> {
        find_topic(cluster, &name)?;
        cluster.home().delete_topic(&name, CHANGE_TIMEOUT_MS)?;
        cluster.await_metadata(&name, |partitions| partitions == 0);
        Ok(Json(Changed { name }))
    };
    session.kafka(need, delete).await
}

fn check_count(field: &str, count: Option<i32>) -> Result<(), ApiError> {
    match count {
        Some(..1) => Err(ApiError::bad_request(format!(
            "give 1 or more as `{field}`, or leave it out"
        ))),
        _ => Ok(()),
    }
}
