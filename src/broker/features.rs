//! ApiVersions and UpdateFeatures: what this broker speaks, and the features that the cluster uses.

use bytes::Bytes;
use kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use tracing::debug;

use super::Broker;
use super::errors::{ResponseError, controller_code, text};
use crate::base::compact::CollectCompact;
use crate::cluster::{FeatureChange, FeatureUpdate, MetadataImage};
use crate::protocol::api_versions::{self, ClientSoftware, Features};
use crate::protocol::frame::RequestHeader;
use crate::protocol::versions::{APIS, ApiRange, FEATURES};

/// ApiVersions, which has rules of its own (KIP-511).
pub fn handshake(broker: &Broker, header: &RequestHeader, frame: &[u8]) -> Result<Bytes, String> {
    handshake_for(&broker.image(), APIS, header, frame)
}

/// For a listener that serves `apis`.
pub(crate) fn handshake_for(
    image: &MetadataImage,
    apis: &[ApiRange],
    header: &RequestHeader,
    frame: &[u8],
) -> Result<Bytes, String> {
    if !(0..=api_versions::VERSION_MAX).contains(&header.api_version) {
        let code = ResponseError::UnsupportedVersion.code();
        return Ok(api_versions::encode_response(header, code, apis, None));
    }
    let body = frame.get(header.body_start..).unwrap_or_default();
    let software = ClientSoftware::decode(body, header.api_version)
        .map_err(|error| format!("a malformed ApiVersions request: {error}"))?;
    if header.api_version >= 3 && !software.is_valid() {
        let code = ResponseError::InvalidRequest.code();
        return Ok(api_versions::encode_response(header, code, &[], None));
    }
    debug!(
        name = software.name,
        version = software.version,
        "a client introduces itself"
    );
    let levels = image.feature_levels().filter(|(_, level)| *level > 0);
    let features = Features {
        supported: FEATURES,
        finalized: levels.collect(),
        epoch: image.version(),
    };
    Ok(api_versions::encode_response(
        header,
        0,
        apis,
        Some(&features),
    ))
}

pub async fn update_features(
    broker: &Broker,
    version: i16,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let updates = request.feature_updates.iter().map(|update| {
        let change = match (version, update.upgrade_type) {
            (0, _) if update.allow_downgrade => FeatureChange::Downgrade,
            (0, _) | (_, 1) => FeatureChange::Upgrade,
            // No downgrade of ours loses anything: safe and unsafe ones are the same.
            (_, 2 | 3) => FeatureChange::Downgrade,
            _ => FeatureChange::Unknown,
        };
        let level = update.max_version_level;
        (update.feature.to_string(), FeatureUpdate { level, change })
    });
    let outcome = broker
        .control
        .update_features(updates.collect_compact(), request.validate_only)
        .await;
    if let Err(error) = outcome {
        return UpdateFeaturesResponse::default()
            .with_error_code(controller_code(&error).code())
            .with_error_message(Some(text(&error.message)));
    }
    let names = request.feature_updates.into_iter().map(|it| it.feature);
    let results = names.map(|name| UpdatableFeatureResult::default().with_feature(name));
    let results = match version {
        ..=1 => results.collect(),
        _ => Vec::new(),
    };
    UpdateFeaturesResponse::default().with_results(results)
}
