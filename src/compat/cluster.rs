//! What the cluster knows of itself: topics, partitions, brokers, settings, producer ids.

pub use ringmain_cluster::{
    BrokerImage, Command, ConfigResource, ControlHandle, ControllerContext, ControllerError,
    ControllerErrorKind, Defaults, FeatureChange, FeatureUpdate, MetadataImage, MetadataRecord,
    PartitionImage, Reply, TopicImage, control_channel, shard_of,
};

pub mod entries {
    pub use ringmain_cluster::entries::MetadataEntry;
}

pub mod image {
    pub use ringmain_cluster::image::{
        ApplyError, BrokerImage, MetadataImage, Overrides, PartitionImage, TopicImage,
    };
}

pub mod records {
    pub use ringmain_cluster::records::{
        DecodeError, MetadataRecord, decode_records, encode_records,
    };
}

pub mod balance {
    pub use crate::compat::adapters::cluster::plan;
    pub use ringmain_cluster::balance::{Advice, CoreLoad};
}

pub mod controller {
    pub use ringmain_cluster::controller::{
        Command, ConfigChange, ConfigEdit, ConfigResource, ConfigResult, ControllerContext,
        ControllerError, ControllerErrorKind, CreatedTopic, Decision, Defaults, DeleteTopicResult,
        FeatureChange, FeatureUpdate, NewTopic, NewTopicResult, PARTITIONS_PER_REQUEST_MAX,
        PRODUCER_ID_BLOCK_COUNT, PartitionGrowth, PartitionGrowthResult, ProducerIdBlock,
        ReplicaAssignment, Reply, TopicSelector, ValidateConfigs, check_replicas, decide,
        validate_topic_name,
    };
}

pub mod placement {
    pub use ringmain_cluster::placement::shard_of;
}

pub mod identity {
    pub use crate::compat::adapters::cluster::DataDirectory;
    pub use ringmain_cluster::identity::{
        DATA_FORMAT_VERSION, DataDirectoryError, Identity, read_identity,
    };
}

pub mod store {
    pub use ringmain_cluster::store::{
        BATCH_BYTES_MAX, Damage, LocalMetadataStore, MetadataFile, MetadataFiles, MetadataStore,
        RealFiles, SnapshotPolicy, StoreError, read_image,
    };

    pub mod files {
        pub use ringmain_cluster::store::files::{
            MetadataFile, MetadataFiles, RealFiles, publish_file, temporary_path,
        };
    }
}

pub mod control {
    pub use ringmain_cluster::control::{ControlHandle, ControlReceiver, control_channel, run};
}
