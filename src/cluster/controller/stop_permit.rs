//! The cluster's one permit to stop a node. It is metadata, so it outlasts a change of controller, and is replaced by
//! compare-and-swap. It is kept beside the election defaults, where releases up to 0.3.0 preserve and ignore it.
//!
//! A permit is never released explicitly. It ends when its node registers again or is unregistered, or when it times
//! out. Each node counts the time from when it first saw the permit, so no clocks are compared, and no count starts
//! before the grant.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{ControllerError, ControllerErrorKind};
use crate::entries::MetadataEntry;
use crate::image::MetadataImage;
use crate::reports::Incarnation;
use ringmain_base::NodeId;

const KEY: &str = "ringmain.stop.permit";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopPermit {
    pub node: NodeId,
    incarnation: Incarnation,
    /// The version of the image in which the node could stop. It distinguishes one permit from the next.
    version: i64,
    seconds: u32,
}

impl StopPermit {
    /// The last permit that was granted, which may have ended.
    pub fn last_in(image: &MetadataImage) -> Option<Self> {
        serde_json::from_str(image.election_defaults()?.get(KEY)?).ok()
    }

    /// Returns false once the permit has ended. `age` is the time since this node first saw it.
    pub fn holds(&self, image: &MetadataImage, age: Duration) -> bool {
        age < Duration::from_secs(self.seconds.into()) && self.is_of_registered_process(image)
    }

    fn is_of_registered_process(&self, image: &MetadataImage) -> bool {
        (image.registration(self.node)).is_some_and(|it| it.incarnation == self.incarnation)
    }
}

#[derive(Debug, Clone, Copy)]
pub struct PermitRequest {
    permit: StopPermit,
    replaces: Option<StopPermit>,
}

impl PermitRequest {
    /// For a node that can stop according to `checked`. `None` if it is not registered there.
    pub fn new(checked: &MetadataImage, node: NodeId, seconds: u32) -> Option<Self> {
        Some(Self {
            permit: StopPermit {
                node,
                incarnation: checked.registration(node)?.incarnation,
                version: checked.version(),
                seconds,
            },
            replaces: StopPermit::last_in(checked),
        })
    }
}

pub(crate) fn decide(
    image: &MetadataImage,
    request: &PermitRequest,
) -> Result<Vec<MetadataEntry>, ControllerError> {
    let refuse = |reason: String| Err(ControllerErrorKind::InvalidRequest.with(reason));
    if !request.permit.is_of_registered_process(image) {
        return refuse("it has restarted during the check".to_owned());
    }
    // No broker has ever registered, so there is nothing to protect. An entry would displace the first broker's
    // defaults.
    let Some(defaults) = image.election_defaults() else {
        return Ok(Vec::new());
    };
    match StopPermit::last_in(image) {
        // The request is decided again after an unknown outcome.
        Some(last) if last == request.permit => Ok(Vec::new()),
        Some(last) if Some(last) != request.replaces => {
            refuse(format!("node {} has the permit to stop", last.node))
        }
        _ => {
            let mut defaults = defaults.clone();
            let text = serde_json::to_string(&request.permit).expect("it has only numbers");
            defaults.insert(KEY.to_owned(), text);
            Ok(vec![MetadataEntry::ElectionDefaultsSet(defaults)])
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::{MIN_IN_SYNC, Registration};
    use crate::reports::BrokerEpoch;
    use ringmain_config::Endpoint;

    const SECOND: Duration = Duration::from_secs(1);

    fn registered(node: i32, incarnation: u64) -> MetadataEntry {
        let registration = Registration {
            epoch: BrokerEpoch(0),
            incarnation: Incarnation(incarnation),
            directory_id: String::new(),
            is_shutting_down: false,
            is_disk_full: false,
            listeners: Default::default(),
            inter_broker: Endpoint {
                host: "host".to_owned(),
                port: 1,
            },
            controller: None,
            metadata_levels: Default::default(),
        };
        MetadataEntry::RegistrationReplaced {
            node: NodeId(node),
            registration: Box::new(registration),
        }
    }

    fn cluster(name: &str, value: &str) -> MetadataImage {
        let defaults = MetadataEntry::ElectionDefaultsSet([(name.into(), value.into())].into());
        let entries = [registered(1, 10), registered(2, 20), defaults];
        MetadataImage::empty("c").with_entries(&entries).unwrap()
    }

    #[test]
    fn a_stored_permit_is_read_and_written_alike() {
        let stored = include_str!("../../../tests/fixtures/stop-permit.json").trim_end();
        let image = cluster("ringmain.stop.permit", stored);
        let permit = StopPermit::last_in(&image).unwrap();
        assert_eq!(permit.node, NodeId(2));
        assert!(permit.holds(&image, 59 * SECOND) && !permit.holds(&image, 60 * SECOND));
        assert_eq!(serde_json::to_string(&permit).unwrap(), stored);
    }

    fn request(checked: &MetadataImage, node: i32) -> PermitRequest {
        PermitRequest::new(checked, NodeId(node), 60).unwrap()
    }

    fn grant(image: &MetadataImage, request: &PermitRequest) -> Result<MetadataImage, String> {
        let entries = decide(image, request).map_err(|error| error.message)?;
        Ok(image.with_entries(&entries).unwrap())
    }

    #[test]
    fn of_the_requests_from_one_image_only_the_first_is_granted() {
        let mut image = cluster(MIN_IN_SYNC, "2");
        // In later rounds, the last permit is renewed or taken over.
        for (first, second) in [(1, 2), (1, 2), (2, 1)] {
            let requests = [first, second].map(|it| request(&image, it));
            image = grant(&image, &requests[0]).unwrap();
            let refusal = format!("node {first} has the permit to stop");
            assert_eq!(grant(&image, &requests[1]), Err(refusal));
            assert_eq!(decide(&image, &requests[0]), Ok(Vec::new()));
        }
        assert_eq!(image.election_defaults().unwrap()[MIN_IN_SYNC], "2");
    }

    #[test]
    fn a_stored_permit_ends_with_its_time_or_its_process() {
        let stored = r#"{"node":1,"incarnation":10,"version":3,"seconds":60}"#;
        let image = cluster("ringmain.stop.permit", stored);
        let permit = StopPermit::last_in(&image).unwrap();
        assert!(permit.holds(&image, 59 * SECOND));
        assert!(!permit.holds(&image, 60 * SECOND));
        let unregistered = MetadataEntry::BrokerUnregistered(NodeId(1));
        for entry in [registered(1, 11), unregistered] {
            let later = image.with_entries(&[entry]).unwrap();
            assert!(!permit.holds(&later, SECOND));
            assert!(grant(&later, &request(&image, 1)).is_err());
        }
    }

    #[test]
    fn a_permit_does_not_take_the_place_of_the_first_election_defaults() {
        let image = MetadataImage::empty("c");
        let image = image.with_entries(&[registered(1, 10)]).unwrap();
        assert_eq!(decide(&image, &request(&image, 1)), Ok(Vec::new()));
    }
}
