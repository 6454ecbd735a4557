//! Feature levels (KIP-584): read from ApiVersions, and changed with UpdateFeatures.

use std::collections::BTreeMap;

use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{ApiKey, UpdateFeaturesRequest};
use serde::Serialize;

use super::connection::{Client, api_versions_request};
use super::error::ClientError;
use super::responses::{Status, read_structs, text};
use ringmain_protocol::wire::{Reader, WireError};

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Feature {
    pub name: String,
    /// The level that the cluster uses; 0 if the feature is off.
    pub level: i16,
    /// The range that the queried node supports.
    pub level_min: i16,
    pub level_max: i16,
}

#[derive(Debug)]
pub struct LevelChange<'a> {
    pub name: &'a str,
    pub level: i16,
    pub is_downgrade: bool,
}

impl Client {
    /// Returns the features, sorted by name.
    pub fn features(&mut self) -> Result<Vec<Feature>, ClientError> {
        // Version 3 leaves out the features that can be turned off.
        let version = self.version(ApiKey::ApiVersions, 3, 4)?;
        let request = api_versions_request();
        let (code, features) = self.query(ApiKey::ApiVersions, version, &request, read_features)?;
        ClientError::check("cannot list the features", code, None)?;
        Ok(features)
    }

    /// Never requests an unsafe downgrade, which would lose metadata.
    pub fn update_features(
        &mut self,
        changes: &[LevelChange<'_>],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        const UPGRADE: i8 = 1;
        const SAFE_DOWNGRADE: i8 = 2;
        let updates = changes.iter().map(|change| {
            FeatureUpdateKey::default()
                .with_feature(text(change.name))
                .with_max_version_level(change.level)
                .with_upgrade_type(match change.is_downgrade {
                    true => SAFE_DOWNGRADE,
                    false => UPGRADE,
                })
        });
        let request = UpdateFeaturesRequest::default()
            .with_feature_updates(updates.collect())
            .with_validate_only(validate_only);
        let version = self.version(ApiKey::UpdateFeatures, 1, 2)?;
        let statuses = self.call_and_read(ApiKey::UpdateFeatures, version, &request, |reader| {
            let mut statuses = vec![Status::read(reader)?];
            if version == 1 {
                statuses.extend(read_structs(reader, |reader| {
                    reader.read_string(true)?;
                    Status::read(reader)
                })?);
            }
            Ok(statuses)
        })?;
        (statuses.iter()).try_for_each(|it| it.check("cannot change the feature levels", &[]))
    }
}

/// ApiVersions 3 and 4: the error code, and the features in its tagged fields.
fn read_features(body: &[u8], _version: i16) -> Result<(i16, Vec<Feature>), WireError> {
    const SUPPORTED: u32 = 0;
    const FINALIZED: u32 = 2;
    let mut reader = Reader::of_response(body);
    let code = reader.read_i16()?;
    if code != 0 {
        return Ok((code, Vec::new()));
    }
    read_structs(&mut reader, |it| it.take(3 * 2).map(drop))?; // the APIs
    reader.read_i32()?; // throttle time
    let (mut supported, mut finalized) = (BTreeMap::new(), BTreeMap::new());
    reader.read_tagged_fields(true, |tag, mut field| {
        let ranges = match tag {
            SUPPORTED => &mut supported,
            FINALIZED => &mut finalized,
            _ => return Ok(()),
        };
        ranges.extend(read_structs(&mut field, |it| {
            Ok((it.read_string(true)?, (it.read_i16()?, it.read_i16()?)))
        })?);
        Ok(())
    })?;
    let features = supported.into_iter().map(|(name, (min, max))| Feature {
        name: name.to_owned(),
        // A finalized range has its maximum first.
        level: finalized.get(name).map_or(0, |(max, _)| *max),
        level_min: min,
        level_max: max,
    });
    Ok((code, features.collect()))
}

#[cfg(test)]
mod tests {
    proptest::proptest! {
        #[test]
        fn no_bytes_make_the_reader_panic(rest: Vec<u8>) {
            let _ = super::read_features(&[&[0, 0], &rest[..]].concat(), 4);
        }
    }
}
