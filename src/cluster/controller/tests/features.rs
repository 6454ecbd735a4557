use super::*;
use crate::controller::features::first_levels;

/// `new.version` came with the present version of the broker.
const FEATURES: &[FeatureRange] = &[
    FeatureRange {
        name: "new.version",
        max: 2,
    },
    FeatureRange {
        name: "old.version",
        max: 1,
    },
];

fn level(name: &str, level: i16) -> MetadataRecord {
    MetadataRecord::FeatureLevelSet {
        name: name.to_owned(),
        level,
    }
}

fn context_with_features() -> ControllerContext {
    ControllerContext {
        features: FEATURES,
        ..context()
    }
}

#[test]
fn a_start_gives_features_their_first_level_and_leaves_decided_ones_alone() {
    let image = image().with(&[level("old.version", 0)]).unwrap();
    let records = Vec::from_iter(first_levels(&image, FEATURES));
    assert_eq!(records, [level("new.version", 2)]);
    let image = image.with(&records).unwrap();
    assert_eq!(Vec::from_iter(first_levels(&image, FEATURES)), []);
}

#[test]
fn levels_change_within_their_range_and_in_the_requested_direction() {
    use FeatureChange::{Downgrade, Unknown, Upgrade};
    let image = image()
        .with(&[level("new.version", 1), level("old.version", 1)])
        .unwrap();
    let ok = |records: &[MetadataRecord]| Ok(records.to_vec());
    let rows = [
        ("new.version", 2, Upgrade, ok(&[level("new.version", 2)])),
        ("new.version", 1, Upgrade, ok(&[])),
        ("new.version", 0, Downgrade, ok(&[level("new.version", 0)])),
        ("new.version", 0, Upgrade, Err("needs a downgrade")),
        ("new.version", 2, Downgrade, Err("is no downgrade")),
        ("new.version", 3, Upgrade, Err("0 to 2 are supported")),
        ("new.version", -1, Downgrade, Err("0 to 2 are supported")),
        ("new.version", 2, Unknown, Err("kind of the change")),
        ("other.version", 1, Upgrade, Err("no such feature")),
    ];
    for (name, level, change, expected) in rows {
        let row = format!("{name} {level} {change:?}");
        let update = FeatureUpdate { level, change };
        let [decided, validated] = [false, true].map(|validate_only| {
            let request = |reply| Request::UpdateFeatures {
                updates: [(name.to_owned(), update)].into(),
                validate_only,
                reply,
            };
            decide_request(&image, context_with_features(), request)
        });
        match (decided, expected) {
            (Ok(decision), Ok(records)) => {
                assert_eq!(decision.records, records, "{row}");
                assert_eq!(validated.unwrap().records, [], "{row}");
            }
            (Err(error), Err(text)) => {
                assert_eq!(error.kind, Kind::InvalidUpdateVersion, "{row}");
                assert!(error.message.contains(text), "{row}: {error}");
                assert_eq!(validated, Err(error), "{row}");
            }
            (decided, expected) => panic!("{row}: {decided:?}, not {expected:?}"),
        }
    }
}

#[test]
fn one_bad_update_refuses_all() {
    let update = |level| FeatureUpdate {
        level,
        change: FeatureChange::Upgrade,
    };
    let request = |reply| Request::UpdateFeatures {
        updates: [
            ("new.version".to_owned(), update(1)),
            ("old.version".to_owned(), update(2)),
        ]
        .into(),
        validate_only: false,
        reply,
    };
    let error = decide_request(&image(), context_with_features(), request).unwrap_err();
    assert!(error.message.contains("old.version"), "{error}");
}
