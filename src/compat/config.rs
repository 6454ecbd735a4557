//! Settings: what can be set, what is set, and what that means to the broker.

pub use ringmain_config::{
    AlterError, BrokerConfig, BrokerSettings, CleanupPolicy, CompressionType, ConfigError,
    CoreSelection, Endpoint, Entries, GroupsConfig, InvalidCores, Located, Overrides,
    PinnedPartition, Problem, Source, TimestampType, TopicConfig, TopicDefaults,
    TransactionsConfig, Warning, format_cores,
};

pub mod alter {
    pub use ringmain_config::alter::{
        AlterError, Altered, BrokerScope, Change, alter_broker, alter_topic, create_topic,
        replace_broker, replace_topic,
    };
}

pub mod broker {
    pub use ringmain_config::broker::BrokerConfig;
}

pub mod cores {
    pub use ringmain_config::cores::{CoreSelection, InvalidCores, format_cores};
}

pub mod describe {
    pub use ringmain_config::describe::{
        DescribedSetting, DescribedSynonym, describe_broker, describe_cluster_default,
        describe_topic,
    };
}

pub mod endpoint {
    pub use ringmain_config::endpoint::{Endpoint, InvalidEndpoint, Listener, parse_listeners};
}

pub mod layers {
    pub use ringmain_config::layers::{BrokerSettings, Entries, Source};
}

pub mod load {
    pub use ringmain_config::load::{Overrides, Warning};
}

pub mod table {
    pub use ringmain_config::table::{
        Importance, Setting, Support, Synonym, UpdateMode, broker_setting, broker_settings,
        broker_synonyms, nearest_broker_setting, nearest_topic_setting, removed, topic_setting,
        topic_settings, topic_synonyms,
    };
}

pub mod topic {
    pub use ringmain_config::topic::{
        CleanupPolicy, CompressionType, TimestampType, TopicConfig, TopicDefaults,
    };
}

pub mod validator {
    pub use ringmain_config::validator::Validator;
}

pub mod value {
    pub use ringmain_config::value::{InvalidValue, Kind, Value};
}
