//! What the cluster knows of itself: topics, partitions, brokers, settings, producer ids.
//!
//! In reading order: the image and the records that change it; the controller, which decides;
//! the quorum, which makes decisions durable; the control plane, which ties them together.
//!
//! Deliberately absent: record bytes, sockets, and any other way to change an image than
//! [`MetadataImage::apply`](image::MetadataImage::apply) and its counterpart for [`entries`].

pub mod entries;
pub mod image;
pub(crate) mod links;
pub mod records;
pub(crate) mod reports;

pub(crate) mod affinity;
pub mod balance;
pub mod controller;
pub(crate) mod packing;
pub mod placement;
pub(crate) mod pools;

pub(crate) mod directory_check;
pub mod identity;
pub(crate) mod log_dirs;
pub(crate) mod quorum;
pub mod store;

pub(crate) mod addressing;
pub mod control;
mod events;
pub(crate) mod plane;

mod compat;

pub use control::{ControlHandle, control_channel};
pub use controller::{
    Command, ConfigResource, ControllerContext, ControllerError, ControllerErrorKind, Defaults,
    FeatureChange, FeatureUpdate, Reply,
};
pub use image::{BrokerImage, MetadataImage, PartitionImage, TopicImage};
pub use placement::shard_of;
pub use records::MetadataRecord;

#[cfg(fuzzing)]
pub use quorum::fuzzing;
