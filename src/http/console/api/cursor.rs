//! A scan's cursor as text for a URL.
//!
//! A cursor holds only positions and grants no access. If it is too long for a URL, it stays in memory, and its text is
//! a lookup key.

use std::collections::VecDeque;
use std::sync::Mutex;

use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::console::ApiError;
use ringmain_base::TopicId;
use ringmain_base::sync::lock;
use ringmain_client::scan::{Cursor, Origin};

/// 4,000 characters; proxies commonly refuse URLs of twice that.
const INLINE_BYTES_MAX: usize = 3_000;
const STORED_BYTES_MAX: usize = 8 << 20;
/// Not in base64's alphabet.
const KEY_PREFIX: char = '.';

/// Keys and encoded cursors, oldest first.
static STORED: Mutex<VecDeque<(String, Vec<u8>)>> = Mutex::new(VecDeque::new());

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TopicCursor {
    pub topic: TopicId,
    /// `None` means all partitions.
    pub partition: Option<i32>,
    pub cursor: Cursor,
}

#[derive(Serialize, Deserialize)]
struct Encoded {
    topic: [u8; 16],
    partition: Option<i32>,
    from: EncodedOrigin,
    first: usize,
    /// -1 means no offset.
    offsets: Vec<i64>,
}

#[derive(Serialize, Deserialize)]
enum EncodedOrigin {
    Start,
    End,
    Offset(i64),
    /// Never sent. A cursor outlives an upgrade, so `Time` keeps its number.
    Reserved,
    Time(i64),
}

impl TopicCursor {
    pub fn encode(&self) -> String {
        let encoded = Encoded {
            topic: self.topic.0.into_bytes(),
            partition: self.partition,
            from: match self.cursor.from {
                Origin::Start => EncodedOrigin::Start,
                Origin::End => EncodedOrigin::End,
                Origin::Offset(offset) => EncodedOrigin::Offset(offset),
                Origin::Time(time) => EncodedOrigin::Time(time),
            },
            first: self.cursor.first,
            offsets: self
                .cursor
                .offsets
                .iter()
                .map(|it| it.unwrap_or(-1))
                .collect(),
        };
        let bytes = postcard::to_stdvec(&encoded).unwrap_or_default();
        match bytes.len() <= INLINE_BYTES_MAX {
            true => URL_SAFE_NO_PAD.encode(bytes),
            false => store(bytes),
        }
    }

    pub fn decode(text: &str) -> Result<Self, ApiError> {
        let bytes = match text.starts_with(KEY_PREFIX) {
            true => load(text).ok_or_else(|| expired("this node no longer has that cursor"))?,
            false => URL_SAFE_NO_PAD.decode(text).unwrap_or_default(),
        };
        let encoded: Encoded = postcard::from_bytes(&bytes).map_err(|_| {
            ApiError::bad_request("`cursor` is not valid; pass that of the last response unchanged")
        })?;
        let from = match encoded.from {
            EncodedOrigin::Start | EncodedOrigin::Reserved => Origin::Start,
            EncodedOrigin::End => Origin::End,
            EncodedOrigin::Offset(offset) => Origin::Offset(offset),
            EncodedOrigin::Time(time) => Origin::Time(time.max(0)),
        };
        let offsets = encoded
            .offsets
            .into_iter()
            .map(|it| (it >= 0).then_some(it));
        Ok(Self {
            topic: TopicId(uuid::Uuid::from_bytes(encoded.topic)),
            partition: encoded.partition,
            cursor: Cursor {
                from,
                offsets: offsets.collect(),
                first: encoded.first,
            },
        })
    }
}

pub(super) fn expired(reason: &str) -> ApiError {
    let message = format!("{reason}; start again without `cursor`");
    ApiError::new(StatusCode::GONE, "cursor_expired", message)
}

fn store(bytes: Vec<u8>) -> String {
    let key = format!(
        "{KEY_PREFIX}{}",
        URL_SAFE_NO_PAD.encode(digest(&SHA256, &bytes))
    );
    let mut stored = lock(&STORED);
    stored.retain(|it| it.0 != key);
    let mut total = stored.iter().map(|it| it.1.len()).sum::<usize>() + bytes.len();
    while total > STORED_BYTES_MAX
        && let Some((_, oldest)) = stored.pop_front()
    {
        total -= oldest.len();
    }
    stored.push_back((key.clone(), bytes));
    key
}

fn load(key: &str) -> Option<Vec<u8>> {
    let stored = lock(&STORED);
    stored.iter().find(|it| it.0 == key).map(|it| it.1.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor(partitions: i64, base: i64) -> TopicCursor {
        let offsets = (0..partitions).map(|it| (it % 7 != 0).then_some(base + it));
        TopicCursor {
            topic: TopicId(uuid::Uuid::from_u128(7)),
            partition: None,
            cursor: Cursor {
                from: Origin::Time(5),
                offsets: offsets.collect(),
                first: 2,
            },
        }
    }

    #[test]
    fn cursors_of_any_size_are_short_and_old_large_ones_expire() {
        for partitions in [1, 300, 10_000] {
            let cursor = cursor(partitions, 1 << 50);
            let text = cursor.encode();
            assert!(text.len() <= 4_000, "{partitions}: {}", text.len());
            assert_eq!(TopicCursor::decode(&text).unwrap(), cursor);
        }
        let old = cursor(10_000, 1 << 50).encode();
        for filler in 0..8 {
            store(vec![filler; STORED_BYTES_MAX / 8]);
        }
        assert_eq!(
            TopicCursor::decode(&old).unwrap_err().status,
            StatusCode::GONE
        );
    }
}
