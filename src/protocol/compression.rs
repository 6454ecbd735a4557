//! The five compression types of record batches, decoded as streams. A batch is never fully decompressed in memory,
//! unless it is a single block of bounded size.

mod decoder;
mod single_block;

use std::io::{self, BufReader, Read};

use super::batch::Compression;
pub(crate) use decoder::{Decoder, Framing};
pub(crate) use single_block::with_single_block;

/// The decompressed size at which a batch is rejected, in bytes. It bounds the cost of a decompression bomb.
pub(crate) const DECOMPRESSED_BYTES_MAX: u64 = 512 << 20;

/// The magic of snappy in the framing of Java's xerial library. Two 4-byte versions follow, then blocks with a 4-byte
/// length each. Other clients send one raw block.
const XERIAL_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const XERIAL_VERSIONS: [u8; 8] = [0, 0, 0, 1, 0, 0, 0, 1];
const XERIAL_BLOCK_BYTES: usize = 32 << 10;

/// A stream of the decompressed records.
pub fn decompressor<'a>(
    compression: Compression,
    bytes: &'a [u8],
) -> io::Result<Box<dyn Read + 'a>> {
    let stream = Decoder::new(compression, bytes, &|| false)?;
    let stream: Box<dyn Read + 'a> = match compression {
        // libzstd ignores the window size of a frame that fits the buffer, and stored batches may depend on that.
        Compression::Zstd => Box::new(BufReader::with_capacity(32 << 10, stream)),
        _ => Box::new(stream),
    };
    Ok(Box::new(stream.take(DECOMPRESSED_BYTES_MAX)))
}

/// Decompresses all of `packed`. Fails beyond `bytes_max`, and for gzip also once `is_overdue`.
pub fn decompress_within(
    compression: Compression,
    packed: &[u8],
    bytes_max: usize,
    is_overdue: &dyn Fn() -> bool,
) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    let stream = Decoder::new(compression, packed, is_overdue)?;
    if stream.take(bytes_max as u64 + 1).read_to_end(&mut plain)? > bytes_max {
        return Err(io::Error::other(format!(
            "it decompresses to more than {bytes_max} bytes"
        )));
    }
    Ok(plain)
}

/// Whether decoding `packed_bytes` takes a few milliseconds at most, if the caller limits the output.
pub fn is_cheap_to_decode(compression: Compression, packed_bytes: usize) -> bool {
    match compression {
        // Ten bits of deflate can make the decoder build its Huffman tables, with no output.
        Compression::Gzip => packed_bytes <= 16 << 10,
        // Zstandard needs about twenty bytes to cause the same work.
        Compression::Zstd => packed_bytes <= 256 << 10,
        Compression::None | Compression::Snappy | Compression::Lz4 => packed_bytes <= 2 << 20,
    }
}

/// Whether compressing `plain_bytes` takes a few milliseconds at most.
pub(crate) fn is_cheap_to_encode(
    compression: Compression,
    level: Option<i32>,
    plain_bytes: u64,
) -> bool {
    match (compression, level) {
        (Compression::None | Compression::Snappy | Compression::Lz4, _) => plain_bytes <= 2 << 20,
        (Compression::Zstd, None | Some(..=3)) => plain_bytes <= 512 << 10,
        (Compression::Gzip, None | Some(..=6)) => plain_bytes <= 64 << 10,
        (Compression::Gzip | Compression::Zstd, Some(_)) => plain_bytes <= 4 << 10,
    }
}

/// Compresses a stream of records as Java's clients do, at the codec's own default level.
pub fn compress(compression: Compression, records: impl Read) -> io::Result<Vec<u8>> {
    compress_at(compression, None, records)
}

/// Like [`compress`], at a given level of gzip (0 to 9) or Zstandard. The other codecs have no levels.
pub fn compress_at(
    compression: Compression,
    level: Option<i32>,
    records: impl Read,
) -> io::Result<Vec<u8>> {
    compress_sized(compression, level, records, None)
}

/// Like [`compress_at`], with the length of `records` if it is known. A Zstandard frame then declares it, which sizes
/// the encoder's tables and the consumer's buffer.
pub(crate) fn compress_sized(
    compression: Compression,
    level: Option<i32>,
    mut records: impl Read,
    records_bytes: Option<u64>,
) -> io::Result<Vec<u8>> {
    let mut packed = Vec::new();
    match compression {
        Compression::None => {
            records.read_to_end(&mut packed)?;
        }
        Compression::Gzip => {
            let level = level.and_then(|level| u32::try_from(level).ok());
            let level = level.map_or_else(flate2::Compression::default, |level| {
                flate2::Compression::new(level.min(9))
            });
            let mut encoder = flate2::write::GzEncoder::new(&mut packed, level);
            io::copy(&mut records, &mut encoder)?;
            encoder.finish()?;
        }
        Compression::Snappy => write_snappy_blocks(&mut records, &mut packed)?,
        Compression::Lz4 => {
            let mut encoder = lz4::EncoderBuilder::new()
                .block_mode(lz4::BlockMode::Independent)
                .block_checksum(lz4::liblz4::BlockChecksum::NoBlockChecksum)
                .checksum(lz4::ContentChecksum::NoChecksum)
                .build(&mut packed)?;
            io::copy(&mut records, &mut encoder)?;
            encoder.finish().1?;
        }
        Compression::Zstd => {
            let mut encoder = zstd::stream::Encoder::new(&mut packed, level.unwrap_or(0))?;
            encoder.set_pledged_src_size(records_bytes)?;
            io::copy(&mut records, &mut encoder)?;
            encoder.finish()?;
        }
    }
    Ok(packed)
}

fn write_snappy_blocks(records: &mut impl Read, packed: &mut Vec<u8>) -> io::Result<()> {
    packed.extend_from_slice(&XERIAL_MAGIC);
    packed.extend_from_slice(&XERIAL_VERSIONS);
    let mut block = Vec::with_capacity(XERIAL_BLOCK_BYTES);
    loop {
        block.clear();
        let limit = XERIAL_BLOCK_BYTES as u64;
        if records.take(limit).read_to_end(&mut block)? == 0 {
            return Ok(());
        }
        let compressed = snap::raw::Encoder::new().compress_vec(&block);
        let compressed = compressed.map_err(io::Error::other)?;
        packed.extend_from_slice(&(compressed.len() as u32).to_be_bytes());
        packed.extend_from_slice(&compressed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compression_round_trips() {
        let records: Vec<u8> = (0..100_000_u32)
            .flat_map(|n| (n / 7).to_be_bytes())
            .collect();
        for compression in Compression::ALL {
            let packed = compress(compression, &records[..]).unwrap();
            let mut unpacked = Vec::new();
            decompressor(compression, &packed)
                .unwrap()
                .read_to_end(&mut unpacked)
                .unwrap();
            assert!(unpacked == records, "{compression:?}");
        }
    }

    #[test]
    fn decompression_within_a_limit_refuses_one_byte_more() {
        for compression in Compression::ALL {
            let packed = compress(compression, &[0; 100_000][..]).unwrap();
            let within = |bytes_max| decompress_within(compression, &packed, bytes_max, &|| false);
            assert_eq!(within(100_000).unwrap().len(), 100_000, "{compression:?}");
            assert!(within(99_999).is_err(), "{compression:?}");
        }
    }

    #[test]
    fn a_stored_zstd_frame_with_an_oversized_window_is_read() {
        let header = [0x28, 0xb5, 0x2f, 0xfd, 0x80, 0xa0, 0, 4, 0, 0, 1, 0x20, 0];
        let frame = [&header[..], &[7; 1024]].concat();
        let mut unpacked = Vec::new();
        decompressor(Compression::Zstd, &frame)
            .unwrap()
            .read_to_end(&mut unpacked)
            .unwrap();
        assert_eq!(unpacked, [7; 1024]);
    }

    #[test]
    fn framed_snappy_is_read_block_by_block() {
        let mut framed = XERIAL_MAGIC.to_vec();
        framed.extend_from_slice(&[0, 0, 0, 1, 0, 0, 0, 1]);
        for part in [&b"first "[..], b"second"] {
            let block = snap::raw::Encoder::new().compress_vec(part).unwrap();
            framed.extend_from_slice(&(block.len() as u32).to_be_bytes());
            framed.extend_from_slice(&block);
        }
        let mut unpacked = Vec::new();
        decompressor(Compression::Snappy, &framed)
            .unwrap()
            .read_to_end(&mut unpacked)
            .unwrap();
        assert_eq!(unpacked, b"first second");
        let cut = &framed[..framed.len() - 1];
        assert!(
            decompressor(Compression::Snappy, cut)
                .unwrap()
                .read_to_end(&mut unpacked)
                .is_err()
        );
    }

    #[test]
    fn a_snappy_block_cannot_claim_what_it_does_not_hold() {
        let claim = [0xff, 0xff, 0xff, 0xff, 0x07, 0];
        let mut unpacked = Vec::new();
        assert!(
            decompressor(Compression::Snappy, &claim)
                .unwrap()
                .read_to_end(&mut unpacked)
                .is_err()
        );
    }
}
