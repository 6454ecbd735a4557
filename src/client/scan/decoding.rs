//! Decodes keys and values that have a schema. The caller supplies the decoder, which needs a schema registry.

use std::time::Duration;

use super::Scan;
use ringmain_base::schema_ids::SchemaId;
use ringmain_protocol::contents::RecordContents;

pub trait Decode {
    /// Decodes a key or a value. Returns `None` if it refers to no schema, and an error message if decoding fails.
    fn decode(
        &mut self,
        record: &RecordContents<'_>,
        is_key: bool,
    ) -> Option<Result<Decoded, String>>;

    /// The total time spent waiting for schemas. It does not count against a scan's time limit, so the decoder must
    /// bound it.
    fn waited(&self) -> Duration;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decoded {
    pub id: SchemaId,
    pub format: &'static str,
    /// A page keeps only a prefix of the text.
    pub text: String,
    /// The size before truncation.
    pub size: usize,
}

/// The decoded key and the decoded value.
pub(super) type Decodings = [Option<Result<Decoded, String>>; 2];

impl<'a> Scan<'a> {
    /// The filter then also matches the decoded text.
    pub fn decode_with(&mut self, decoder: &'a mut dyn Decode) {
        self.decoder = Some(decoder);
    }

    pub(super) fn decode(&mut self, record: &RecordContents<'_>) -> Decodings {
        let Some(decoder) = &mut self.decoder else {
            return Decodings::default();
        };
        let waited = decoder.waited();
        let decodings = [true, false].map(|is_key| decoder.decode(record, is_key));
        self.budget.deadline += decoder.waited() - waited;
        let sizes = decodings.iter().flatten().flatten().map(|it| it.size);
        self.budget.bytes += sizes.sum::<usize>();
        decodings
    }
}
