//! The cluster's metadata: topics, partitions, brokers, settings, producer ids.
//!
//! In reading order: the image and the records that change it; the controller, which decides;
//! the planner and the balancer, which move replicas; the quorum, which makes decisions durable; the control plane, which ties them together.
//!
//! Deliberately absent: record bytes, sockets, and any other way to change an image than
//! [`MetadataImage::apply`](image::MetadataImage::apply) and its counterpart for [`entries`].

pub mod entries;
pub mod image;
pub mod links;
mod records;
pub mod reports;

pub mod balancing;
pub mod controller;
pub mod planner;
pub mod settings;

pub mod directory_check;
pub mod identity;
pub mod quorum;
pub mod store;

pub mod addressing;
pub mod control;
mod events;
pub mod plane;

pub use control::{ControlHandle, control_channel};
pub use controller::{
    ConfigResource, ControllerContext, ControllerError, ControllerErrorKind, Defaults,
    FeatureChange, FeatureUpdate,
};
pub use image::{BrokerImage, MetadataImage, PartitionImage, TopicImage};
pub use records::MetadataRecord;

#[cfg(fuzzing)]
pub use quorum::fuzzing;
