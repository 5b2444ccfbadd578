//! The encoding of this module's messages and file: a version byte, then postcard.
//!
//! The order of fields and variants is fixed within a version.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

const VERSION: u8 = 1;

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    let mut bytes = vec![VERSION];
    postcard::to_extend(value, &mut bytes).expect("plain data always encodes");
    bytes.into()
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    match bytes.split_first() {
        Some((&VERSION, rest)) => {
            postcard::from_bytes(rest).map_err(|error| DecodeError::Malformed(error.into()))
        }
        Some((version, _)) => Err(DecodeError::UnknownVersion(*version)),
        None => Err(DecodeError::Empty),
    }
}

/// Why a message or file cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("no data")]
    Empty,
    #[error("unknown format version {0}")]
    UnknownVersion(u8),
    #[error("malformed data: {0}")]
    Malformed(weir_raft::Malformed),
}
