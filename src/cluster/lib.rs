//! The cluster's metadata: topics, partitions, brokers, settings, producer ids.
//!
//! In reading order: the image and the records that change it; the controller, which decides;
//! the quorum, which makes decisions durable; the control plane, which ties them together. [`tier`] is the object store
//! that the nodes share.
//!
//! Deliberately absent: record bytes, sockets, and any other way to change an image than
//! [`MetadataImage::apply`](image::MetadataImage::apply) and its counterpart for [`entries`].

pub mod entries;
pub mod image;
pub mod links;
pub mod records;
pub mod reports;

pub mod affinity;
pub mod balance;
pub mod controller;
pub mod packing;
pub mod pools;

pub mod directory_check;
pub mod identity;
pub mod log_dirs;
pub mod quorum;
pub mod rebuild;
pub mod store;

pub mod addressing;
pub mod control;
mod events;
pub mod plane;

pub mod tier;

pub use control::{ControlHandle, control_channel};
pub use controller::{
    Command, ConfigResource, ControllerContext, ControllerError, ControllerErrorKind, Defaults,
    FeatureChange, FeatureUpdate, Reply,
};
pub use image::{BrokerImage, MetadataImage, PartitionImage, TopicImage};
pub use placement::shard_of;
pub use records::MetadataRecord;
pub use ringmain_base::placement;

#[cfg(fuzzing)]
pub use quorum::fuzzing;
