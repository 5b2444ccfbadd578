//! The compressed form of a payload in a block file.
//!
//! It is either one zstd frame, which compresses best, or *split* into a frame per block, so that a block can be read
//! alone. The layout of a split payload is part of format level 8:
//!
//! | part | meaning |
//! |---|---|
//! | 4 bytes, 4 bytes | the magic number of a skippable zstd frame, and the length of the next two parts; little-endian |
//! | zstd frame | a raw dictionary for the frames below, which may be empty |
//! | postcard | a list with the uncompressed and the compressed length of each of those frames |
//! | zstd frames | the payload |

use std::io;
use std::ops::Range;
use zstd::bulk::{Compressor, Decompressor};

/// The fastest level that still uses entropy coding.
const ZSTD_LEVEL: i32 = 1;
const SPLIT_MAGIC: [u8; 4] = 0x184D_2A50_u32.to_le_bytes();
/// The length of the magic number and the length that follows it.
pub(super) const PREFIX_BYTES: usize = 8;
/// A smaller block shares its frame with the next one.
const FRAME_BYTES_MIN: usize = 2 << 10;
/// The dictionary is the start of the payload, and has what entries repeat. A larger one saves little more space,
/// and every read of a block has to load it.
const DICTIONARY_BYTES: usize = 1 << 10;

/// Compresses a payload. It is split if it has several `blocks` that are large enough.
pub(super) fn encode(payload: &[u8], blocks: &[Range<usize>]) -> io::Result<Vec<u8>> {
    let parts = parts(payload.len(), blocks);
    if parts.len() < 2 {
        return zstd::bulk::compress(payload, ZSTD_LEVEL);
    }
    let (mut compressor, mut header) = choose_dictionary(payload, &payload[parts[parts.len() / 2].clone()])?;
    let (mut frames, mut lengths) = (Vec::new(), Vec::new());
    for part in parts {
        let frame = compressor.compress(&payload[part.clone()])?;
        lengths.push((part.len() as u32, frame.len() as u32));
        frames.extend(frame);
    }
    postcard::to_extend(&lengths, &mut header).map_err(io::Error::other)?;
    Ok([&SPLIT_MAGIC[..], &(header.len() as u32).to_le_bytes(), &header, &frames].concat())
}

/// Whether [`encode`] would split a payload of this length.
pub(super) fn would_split(len: usize, blocks: &[Range<usize>]) -> bool {
    parts(len, blocks).len() > 1
}

/// Divides a payload into frames, without dividing a block.
fn parts(len: usize, blocks: &[Range<usize>]) -> Vec<Range<usize>> {
    let (mut parts, mut start) = (Vec::new(), 0);
    for edge in blocks.iter().flat_map(|block| [block.start, block.end]) {
        if edge >= start + FRAME_BYTES_MIN && edge < len {
            parts.push(start..edge);
            start = edge;
        }
    }
    parts.push(start..len);
    parts
}

/// Returns a compressor for the frames, and its compressed dictionary. That is empty unless it shrinks `sample`.
fn choose_dictionary(payload: &[u8], sample: &[u8]) -> io::Result<(Compressor<'static>, Vec<u8>)> {
    // The first byte prevents zstd from mistaking an entry for the magic number of a trained dictionary.
    let dictionary = [&[0], &payload[..DICTIONARY_BYTES - 1]].concat();
    let (mut plain, mut primed) =
        (Compressor::new(ZSTD_LEVEL)?, Compressor::with_dictionary(ZSTD_LEVEL, &dictionary)?);
    let plain_len = plain.compress(sample)?.len();
    if primed.compress(sample)?.len() < plain_len - plain_len / 16 {
        Ok((primed, plain.compress(&dictionary)?))
    } else {
        let empty = plain.compress(&[])?;
        Ok((plain, empty))
    }
}

/// Decompresses a whole payload of `len` bytes.
pub(super) fn decode(record: &[u8], len: usize) -> Option<Vec<u8>> {
    match header_range(record) {
        None => zstd::bulk::decompress(record, len).ok(),
        Some(header) => Header::parse(record.get(header.clone())?)?.decompress(&record[header.end..], len),
    }
}

/// Returns the position of the [`Header`] in a record that starts with `prefix`, or `None` if it is not split.
pub(super) fn header_range(prefix: &[u8]) -> Option<Range<usize>> {
    let len = u32::from_le_bytes(*prefix.strip_prefix(&SPLIT_MAGIC)?.first_chunk()?);
    Some(PREFIX_BYTES..PREFIX_BYTES + len as usize)
}

/// The dictionary of a split payload, and the lengths of its frames.
pub(super) struct Header {
    dictionary: Vec<u8>,
    lengths: Vec<(u32, u32)>,
}

/// Consecutive frames of a split payload.
#[derive(Debug, PartialEq)]
pub(super) struct Frames {
    /// The position of their contents in the payload.
    pub(super) contents: Range<usize>,
    /// Their position in the record.
    pub(super) stored: Range<usize>,
}

impl Header {
    pub(super) fn parse(bytes: &[u8]) -> Option<Header> {
        let (frame, lengths) =
            bytes.split_at_checked(zstd::zstd_safe::find_frame_compressed_size(bytes).ok()?)?;
        Some(Header {
            dictionary: zstd::bulk::decompress(frame, DICTIONARY_BYTES).ok()?,
            lengths: postcard::from_bytes(lengths).ok()?,
        })
    }

    pub(super) fn dictionary_len(&self) -> usize {
        self.dictionary.len()
    }

    /// Returns the frames that overlap `wanted`, a range of the payload. The first frame is at `offset` in the record.
    pub(super) fn frames(&self, wanted: &Range<usize>, offset: usize) -> Frames {
        let mut frames = Frames { contents: 0..0, stored: offset..offset };
        for &(len, stored_len) in &self.lengths {
            if frames.contents.end >= wanted.end {
                break;
            }
            frames.contents.end += len as usize;
            frames.stored.end += stored_len as usize;
            if frames.contents.end <= wanted.start {
                (frames.contents.start, frames.stored.start) = (frames.contents.end, frames.stored.end);
            }
        }
        frames
    }

    /// Decompresses consecutive frames whose contents have `len` bytes.
    pub(super) fn decompress(&self, frames: &[u8], len: usize) -> Option<Vec<u8>> {
        let mut contents = Vec::with_capacity(len);
        Decompressor::with_dictionary(&self.dictionary)
            .ok()?
            .decompress_to_buffer(frames, &mut contents)
            .ok()?;
        (contents.len() == len).then_some(contents)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A payload of 30 blocks. Each repeats `common`, followed by noise.
    fn payload(common: &[u8]) -> (Vec<u8>, Vec<Range<usize>>) {
        let (mut payload, mut blocks) = (Vec::new(), Vec::new());
        for n in 1..=30 {
            let start = payload.len();
            payload.extend(common.iter().copied().chain(noise(n, 4000 - common.len())));
            blocks.push(start..payload.len());
        }
        (payload, blocks)
    }

    fn noise(mut state: u64, len: usize) -> impl Iterator<Item = u8> {
        (0..len).map(move |_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 56) as u8
        })
    }

    #[test]
    fn a_split_payload_is_readable_whole_and_by_block_and_is_hardly_larger() {
        let trained_dictionary_magic = 0xEC30_A437_u32.to_le_bytes();
        let repeated: Vec<u8> = trained_dictionary_magic.into_iter().chain(noise(99, 900)).collect();
        for (common, dictionary_len) in [(&[][..], 0), (&repeated[..], DICTIONARY_BYTES)] {
            let (payload, blocks) = payload(common);
            let (whole, split) = (encode(&payload, &[]).unwrap(), encode(&payload, &blocks).unwrap());
            assert!(split.len() < whole.len() + whole.len() / 25, "{} for {}", split.len(), whole.len());
            assert_eq!(zstd::bulk::decompress(&whole, payload.len()).unwrap(), payload);
            assert_eq!(decode(&whole, payload.len()).unwrap(), payload);
            assert_eq!(decode(&split, payload.len()).unwrap(), payload);

            let range = header_range(&split[..PREFIX_BYTES]).unwrap();
            let header = Header::parse(&split[range.clone()]).unwrap();
            assert_eq!(header.dictionary_len(), dictionary_len);
            for block in blocks {
                let frames = header.frames(&block, range.end);
                assert_eq!(frames.contents, block);
                assert_eq!(header.decompress(&split[frames.stored], block.len()).unwrap(), payload[block]);
            }
        }
    }

    #[test]
    fn small_blocks_share_a_frame_and_the_space_of_deleted_blocks_gets_its_own() {
        let blocks = [5000..6000, 6000..7500, 7500..9000, 9000..10_000];
        assert_eq!(parts(20_000, &blocks), [0..5000, 5000..7500, 7500..10_000, 10_000..20_000]);
        assert!(!would_split(3000, &[0..1500, 1500..3000]));
    }
}
