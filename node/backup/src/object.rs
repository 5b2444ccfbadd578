//! The envelope of every stored object. The layout and the numbers of [`Kind`] are permanent.
//!
//! ```text
//! 0   "WEIRBK"
//! 6   format version (u8)
//! 7   kind (u8)
//! 8   length of the body (u64)
//! 16  length of the contents (u64)
//! 24  checksum of the body (u64)
//! 32  checksum of the 32 bytes above (u64)
//! 40  body: the contents, compressed with zstd
//! ```
//!
//! The body may start with an *annex* in a skippable frame of zstd. The checksum covers it, and releases up to 0.1.3
//! ignore it.
//!
//! Integers are little-endian, and checksums are XXH3-64.

use crate::Fault;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::Read;
use twox_hash::XxHash3_64;

const MAGIC: &[u8; 6] = b"WEIRBK";
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 40;
/// Starts a skippable frame. The length of its data follows as a `u32`.
const ANNEX_MAGIC: &[u8] = &[0x50, 0x2a, 0x4d, 0x18];
const ZSTD_LEVEL: i32 = 1;
/// Objects are usually a few MiB. One holds at least a whole string or log entry, which this exceeds.
pub(crate) const OBJECT_BYTES_MAX: u64 = 4 << 30;

/// What an object contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The ID of the cluster that writes to the destination.
    Owner = 1,
    /// A [`Manifest`](crate::backup::Manifest).
    Manifest = 2,
    /// A part of a backup: encoded fragments, each chunk after its length as a `u32`.
    Keys = 3,
    /// A [`Base`](crate::archive::Base).
    Base = 4,
    /// A part of a base: bytes of a state machine's snapshot.
    Snapshot = 5,
    /// A [`Segment`](crate::archive::Segment).
    Segment = 6,
    /// A time and a [`Catalog`](crate::backup::Catalog).
    Catalog = 7,
    /// The time at which a shard was seen added or removed.
    Mark = 8,
    /// Nothing. It shows that a node can write.
    Probe = 9,
    /// A [`Heartbeat`](crate::archive::Heartbeat).
    Heartbeat = 10,
    /// The root of an archive's index.
    Index = 11,
    /// The IDs of the segments of one hour.
    IndexPage = 12,
}

/// Compresses `contents` and adds the header.
pub fn seal(kind: Kind, contents: &[u8]) -> Vec<u8> {
    seal_with_annex(kind, contents, &[])
}

pub(crate) fn seal_with_annex(kind: Kind, contents: &[u8], annex: &[u8]) -> Vec<u8> {
    let mut body =
        zstd::bulk::compress(contents, ZSTD_LEVEL).expect("the level is valid and the output unbounded");
    if !annex.is_empty() {
        body = [ANNEX_MAGIC, &(annex.len() as u32).to_le_bytes()[..], annex, &body[..]].concat();
    }
    let mut object = Vec::with_capacity(HEADER_BYTES + body.len());
    object.extend(MAGIC);
    object.extend([VERSION, kind as u8]);
    for field in [body.len() as u64, contents.len() as u64, XxHash3_64::oneshot(&body)] {
        object.extend(field.to_le_bytes());
    }
    object.extend(XxHash3_64::oneshot(&object).to_le_bytes());
    object.extend(body);
    object
}

/// Checks an object and returns its contents.
///
/// # Errors
/// The object is not an intact one of this kind.
pub fn open(kind: Kind, object: &[u8]) -> Result<Vec<u8>, Fault> {
    if !object.iter().zip(MAGIC).all(|(a, b)| a == b) {
        return Err(Fault::damaged("it does not start like an object of Weir"));
    }
    let (header, body) = object.split_at_checked(HEADER_BYTES).ok_or(Fault::Truncated)?;
    let [body_bytes, contents_bytes, body_checksum, header_checksum] =
        [8, 16, 24, 32].map(|at| field(header, at));
    if XxHash3_64::oneshot(&header[..32]) != header_checksum {
        return Err(Fault::damaged("wrong header checksum"));
    }
    if header[6] != VERSION {
        return Err(Fault::Newer(header[6]));
    }
    if header[7] != kind as u8 {
        return Err(Fault::damaged("it is another kind of object"));
    }
    if (body.len() as u64) < body_bytes {
        return Err(Fault::Truncated);
    }
    if XxHash3_64::oneshot(body) != body_checksum {
        return Err(Fault::damaged("wrong checksum"));
    }
    if contents_bytes > OBJECT_BYTES_MAX {
        return Err(Fault::damaged("it is too large"));
    }
    let mut contents = Vec::new();
    let decoder = zstd::stream::read::Decoder::with_buffer(body).map_err(Fault::damaged)?;
    decoder.take(contents_bytes + 1).read_to_end(&mut contents).map_err(Fault::damaged)?;
    (contents.len() as u64 == contents_bytes)
        .then_some(contents)
        .ok_or_else(|| Fault::damaged("wrong length"))
}

/// The annex of a successfully opened object, if it has one.
pub(crate) fn annex(object: &[u8]) -> Option<&[u8]> {
    let (length, rest) = object[HEADER_BYTES..].strip_prefix(ANNEX_MAGIC)?.split_first_chunk::<4>()?;
    rest.get(..u32::from_le_bytes(*length) as usize)
}

/// The checksum that identifies a sealed or successfully opened object.
pub(crate) fn checksum(object: &[u8]) -> u64 {
    field(object, 32)
}

fn field(header: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(std::array::from_fn(|byte| header[at + byte]))
}

/// Encodes structured contents with postcard.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("plain data always encodes")
}

/// The reverse of [`encode`].
///
/// # Errors
/// The contents are malformed.
pub fn decode<T: DeserializeOwned>(contents: &[u8]) -> Result<T, Fault> {
    match postcard::take_from_bytes(contents) {
        Ok((value, [])) => Ok(value),
        _ => Err(Fault::damaged("malformed contents")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_truncation_and_bit_flip_is_named() {
        let contents = b"some contents, some contents, and some more".repeat(3);
        let object = seal(Kind::Keys, &contents);
        assert_eq!(open(Kind::Keys, &object), Ok(contents));
        for length in 0..object.len() {
            assert_eq!(open(Kind::Keys, &object[..length]), Err(Fault::Truncated), "{length} bytes");
        }
        for bit in 0..object.len() * 8 {
            let mut flipped = object.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(matches!(open(Kind::Keys, &flipped), Err(Fault::Damaged(_))), "bit {bit}");
        }
        assert!(matches!(open(Kind::Keys, &[&object[..], b"x"].concat()), Err(Fault::Damaged(_))));
        assert!(matches!(open(Kind::Base, &object), Err(Fault::Damaged(_))));
    }

    #[test]
    fn an_annex_leaves_the_contents_as_they_are() {
        let object = seal_with_annex(Kind::Manifest, b"contents", b"more");
        assert_eq!(open(Kind::Manifest, &object), Ok(b"contents".to_vec()));
        assert_eq!(annex(&object), Some(&b"more"[..]));
        assert_eq!(annex(&seal(Kind::Manifest, b"contents")), None);
    }

    #[test]
    fn a_newer_version_is_not_called_damaged() {
        let mut object = seal(Kind::Keys, b"");
        object[6] = 2;
        let checksum = XxHash3_64::oneshot(&object[..32]);
        object[32..40].copy_from_slice(&checksum.to_le_bytes());
        assert_eq!(open(Kind::Keys, &object), Err(Fault::Newer(2)));
    }
}
