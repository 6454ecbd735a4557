//! Aborted transactions in Kafka's `.txnindex` format. Each segment's file lists the transactions whose abort marker is
//! in that segment, in marker order. A missing file means an empty list.
//!
//! The broker itself uses the list in the snapshots of the derived state. The files are written along with the other
//! indexes, and updated at each startup.
//!
//! ```text
//! version             int16  0
//! producer_id         int64
//! first_offset        int64
//! last_offset         int64  the marker
//! last_stable_offset  int64
//! ```
//! 34 bytes an entry, big-endian.

use bytes::{Buf, BufMut};

use ringmain_base::{Offset, ProducerId};

const VERSION: i16 = 0;
pub(crate) const ABORTED_BYTES: usize = 34;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    /// The offset of the abort marker.
    pub last_offset: Offset,
    /// The first offset of the oldest transaction still open after the abort marker, or the offset after that marker if
    /// none is open. All transactions that end later begin at or above this offset.
    pub last_stable_offset: Offset,
}

impl AbortedTransaction {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.put_i16(VERSION);
        bytes.put_i64(self.producer_id.0);
        bytes.put_i64(self.first_offset.0);
        bytes.put_i64(self.last_offset.0);
        bytes.put_i64(self.last_stable_offset.0);
    }

    fn read(mut bytes: &[u8]) -> Result<Self, String> {
        let version = bytes.get_i16();
        if version != VERSION {
            return Err(format!("version {version} is unknown, {VERSION} is known"));
        }
        Ok(Self {
            producer_id: ProducerId(bytes.get_i64()),
            first_offset: Offset(bytes.get_i64()),
            last_offset: Offset(bytes.get_i64()),
            last_stable_offset: Offset(bytes.get_i64()),
        })
    }
}

pub fn encode_aborted<'a>(aborted: impl IntoIterator<Item = &'a AbortedTransaction>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for one in aborted {
        one.write(&mut bytes);
    }
    bytes
}

pub fn decode_aborted(bytes: &[u8]) -> Result<Vec<AbortedTransaction>, String> {
    let (entries, rest) = bytes.as_chunks::<ABORTED_BYTES>();
    if !rest.is_empty() {
        return Err(format!(
            "{} bytes are not a multiple of {ABORTED_BYTES}",
            bytes.len()
        ));
    }
    let aborted: Vec<AbortedTransaction> = entries
        .iter()
        .map(|entry| AbortedTransaction::read(entry))
        .collect::<Result<_, _>>()?;
    let follows = |pair: &[AbortedTransaction]| pair[0].last_offset < pair[1].last_offset;
    let is_within = |one: &AbortedTransaction| one.first_offset < one.last_offset;
    if aborted.windows(2).all(follows) && aborted.iter().all(is_within) {
        Ok(aborted)
    } else {
        Err("its entries do not follow each other".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn aborted(first: i64, last: i64) -> AbortedTransaction {
        AbortedTransaction {
            producer_id: ProducerId(7),
            first_offset: Offset(first),
            last_offset: Offset(last),
            last_stable_offset: Offset(last + 1),
        }
    }

    #[test]
    fn entries_are_kafkas() {
        let bytes = encode_aborted(&[aborted(258, 513)]);
        let mut wanted = vec![0; ABORTED_BYTES];
        (wanted[9], wanted[16], wanted[17]) = (7, 1, 2);
        (wanted[24], wanted[25], wanted[32], wanted[33]) = (2, 1, 2, 2);
        assert_eq!(bytes, wanted);
        assert_eq!(decode_aborted(&bytes), Ok(vec![aborted(258, 513)]));
    }

    #[test]
    fn a_malformed_list_is_rejected() {
        let good = encode_aborted(&[aborted(1, 5), aborted(2, 9)]);
        assert_eq!(decode_aborted(&good).map(|list| list.len()), Ok(2));
        let mut other_version = good.clone();
        other_version[1] = 1;
        for (bytes, part) in [
            (good[..40].to_vec(), "multiple"),
            (other_version, "version 1"),
            (encode_aborted(&[aborted(2, 9), aborted(1, 5)]), "follow"),
            (encode_aborted(&[aborted(5, 5)]), "follow"),
        ] {
            let error = decode_aborted(&bytes).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }
}
