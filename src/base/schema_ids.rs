//! How records refer to their schemas, and where the schema registry stores schemas.

/// The topic that holds all of the registry's state.
pub const SCHEMAS_TOPIC: &str = "_schemas";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    Id(i32),
    Guid([u8; 16]),
}

/// How the subject of a record's schema is named.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    TopicName,
    /// The full name of the schema's record.
    RecordName,
    /// `TOPIC-RECORD`.
    TopicRecordName,
}

/// The subject strategies with which a topic validates key and value schema ids. `None` disables the validation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SchemaValidation {
    pub key: Option<SubjectStrategy>,
    pub value: Option<SubjectStrategy>,
}

impl SchemaValidation {
    #[inline]
    pub fn is_on(self) -> bool {
        self.key.is_some() || self.value.is_some()
    }
}
