//! CRC-32C of batches and commit groups.

use crc_fast::{CrcAlgorithm, Digest};

/// From this size on, carry-less multiplication beats the processor's CRC instruction alone.
const VECTORISED_BYTES_MIN: usize = 4096;

pub fn crc32c(bytes: &[u8]) -> u32 {
    crc32c_append(0, bytes)
}

/// Extends `crc`, the checksum of the preceding data, with `bytes`.
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    if bytes.len() < VECTORISED_BYTES_MIN {
        return crc32c::crc32c_append(crc, bytes);
    }
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, (!crc).into());
    digest.update(bytes);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_libraries_agree_at_any_size_and_alignment() {
        let bytes: Vec<u8> = (0..70_000_u32)
            .map(|it| (it.wrapping_mul(it) >> 7) as u8)
            .collect();
        for cut in (0..bytes.len()).step_by(61) {
            let (front, back) = bytes.split_at(cut);
            assert_eq!(
                crc32c_append(crc32c(front), back),
                crc32c::crc32c(&bytes),
                "{cut}"
            );
        }
    }
}
