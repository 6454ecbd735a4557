//! Vocabulary that every layer shares: identifiers, offsets, time and limits. No I/O.

pub use ringmain_base::{
    FilePosition, LeaderEpoch, NodeId, Offset, PartitionIndex, PartitionKey, ProducerEpoch,
    ProducerId, ProducerSession, ShardId, TimestampMs, TopicId, TopicPartition,
};

pub mod ids {
    pub use ringmain_base::ids::{
        FilePosition, InvalidTopicId, LeaderEpoch, NodeId, Offset, PartitionIndex, PartitionKey,
        ProducerEpoch, ProducerId, ProducerSession, ShardId, TopicId, TopicPartition,
    };
}

pub mod limits {
    pub use ringmain_base::limits::{
        BATCH_HEADER_BYTES, CACHED_BEHIND_READER_BYTES, CALLS_IN_FLIGHT_MAX,
        COPIED_PIECE_BYTES_MAX, DISK_BLOCK_BYTES, FETCH_BYTES_OVER_LIMIT, FETCH_RESPONSE_BYTES_MAX,
        FETCH_SESSION_PARTITIONS_PER_SHARD_MAX, FILE_READ_BYTES, FILE_READ_BYTES_SPARING,
        FRAME_BUDGET_WAIT_MS_MAX, FRAME_CHARGE_BYTES, GATHERED_REPLY_BYTES_MAX,
        GROUP_RECORD_BYTES_MAX, GROUP_TEXT_BYTES_MAX, IDLE_PIPES_PER_EXECUTOR_MAX,
        IN_FLIGHT_REQUESTS_MAX, INDEX_CACHE_BYTES, MEMBER_ID_PREFIX_BYTES_MAX,
        MEMBERS_PER_GROUP_MAX, NAMED_TIMES_MAX, NOTED_KEYS_BYTES_MAX, OFFSETS_LOG_BYTES_MIN,
        OPEN_CONNECTIONS_MIN, OPEN_SEGMENTS_PER_PROCESS_MAX, OTHER_FILES_PER_CORE,
        OTHER_FILES_PER_PROCESS, PARTITIONS_OPENED_AT_A_TIME, PIPE_BYTES, PIPES_PER_EXECUTOR_MAX,
        PIPES_PER_PROCESS_MAX, PIPES_PER_REPLY_MAX, PRODUCER_BATCHES_REMEMBERED,
        PRODUCERS_PER_PARTITION_MAX, REMOVED_FILES_MAX, REQUEST_ELEMENTS_MAX,
        SMALL_FRAME_BYTES_MAX, SOCKET_READ_BYTES_MAX, SOCKET_READ_BYTES_MIN,
        SPLICED_AT_ONCE_BYTES_MAX, SPLICED_BYTES_MIN, TOPIC_NAME_CHARS_MAX,
        TRANSACTIONS_VERIFYING_MAX, UNSENT_REPLY_BYTES_MAX, UNSENT_REPLY_BYTES_PER_CORE_END,
        UNSENT_REPLY_BYTES_PER_CORE_MAX,
    };
}

pub mod time {
    pub use ringmain_base::time::TimestampMs;
}

pub mod timers {
    pub use ringmain_base::timers::Timers;
}
