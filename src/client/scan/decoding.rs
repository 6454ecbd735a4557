//! The text of keys and values that have a schema. The caller brings the decoder, since that needs a registry.

use std::time::Duration;

use super::Scan;
use ringmain_base::schema_ids::SchemaId;
use ringmain_protocol::contents::RecordContents;

pub trait Decode {
    /// `None` if the key, or else the value, names no schema. The error says why there is no text.
    fn decode(
        &mut self,
        record: &RecordContents<'_>,
        is_key: bool,
    ) -> Option<Result<Decoded, String>>;

    /// For how long it has waited for schemas so far. That does not count against a scan's time, so it must be limited.
    fn waited(&self) -> Duration;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decoded {
    pub id: SchemaId,
    pub format: &'static str,
    /// A page keeps only its start.
    pub text: String,
    /// Of the whole text.
    pub size: usize,
}

/// Of the key, then of the value.
pub(super) type Decodings = [Option<Result<Decoded, String>>; 2];

impl<'a> Scan<'a> {
    /// The filter is then also looked for in the decoded text.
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
