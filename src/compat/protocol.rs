//! Kafka's wire protocol and record batches: pure functions over bytes.

pub use ringmain_protocol::{DecodeError, decode};

pub mod api_versions {
    pub use ringmain_protocol::api_versions::{
        ClientSoftware, Features, VERSION_MAX, encode_response,
    };
}

pub mod batch {
    pub use ringmain_protocol::batch::{
        Attributes, BatchError, BatchHeader, CHECKED_FROM, Compression, LOG_OVERHEAD_BYTES, MAGIC,
        assign, is_transactional, set_max_timestamp, with_records, write_crc,
    };
}

pub mod builder {
    pub use ringmain_protocol::builder::BatchBuilder;
}

pub mod compaction {
    pub use ringmain_protocol::compaction::{
        Markers, RECORDS_AT_A_TIME, RECORDS_BYTES_MAX, Remains, compact, compact_marker,
    };
}

pub mod compression {
    pub use ringmain_protocol::compression::{
        DECOMPRESSED_BYTES_MAX, compress, compress_at, decompressor,
    };
}

pub mod contents {
    pub use ringmain_protocol::contents::{
        BatchContents, ContentsError, Headers, RecordContents, Records,
    };
}

pub mod fetch {
    pub use ringmain_protocol::fetch::{
        FetchPartition, FetchPartitionResponse, FetchRequest, FetchResponse, FetchTopic,
        FetchTopicResponse, ForgottenTopic, Piece, TopicRef, encode_response,
    };
}

pub mod frame {
    pub use ringmain_protocol::frame::{
        RequestHeader, ResponseFrame, encode_response, patch_length,
    };
}

pub mod guard {
    pub use ringmain_protocol::guard::check;
}

pub mod marker {
    pub use ringmain_protocol::marker::{EndMarker, MARKER_BYTES, MarkerError, TransactionResult};
}

pub mod produce {
    pub use crate::compat::adapters::protocol::encode_response;
    pub use ringmain_protocol::produce::{
        ProducePartition, ProducePartitionResponse, ProduceRequest, ProduceTopic,
        ProduceTopicResponse, TopicRef,
    };
}

pub mod records {
    pub use crate::compat::adapters::protocol::{first_not_older, recompress};
    pub use ringmain_protocol::records::{
        RecordError, RecordView, RecordsError, ValidBatch, ValidationRules, for_each_record,
        validate,
    };
}

pub mod versions {
    pub use ringmain_protocol::versions::{
        APIS, ApiRange, FEATURES, FeatureRange, find, request_header_is_flexible,
        response_header_is_flexible,
    };
}

pub mod wire {
    pub use ringmain_protocol::wire::{Reader, WireError, Writer};
}
