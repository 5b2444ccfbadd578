//! The encoding of forwarded requests and their replies. The first byte is the version, and the positions of enum
//! variants are permanent.

mod reply;
mod request;
mod tracking;

pub(crate) use reply::Value;
pub(super) use reply::{Outcome, REPLY_CODEC, Trailer, replace_lines};
pub(super) use request::Request;
pub(super) use tracking::Tracking;

use super::error::ForwardError;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use weir_env::in_place_if_large;

const VERSION: u8 = 1;

pub(crate) fn encode<T: Serialize>(value: &T) -> Bytes {
    // Measure the size first. A growing vector would copy a large value again, and reserve twice its size.
    let len = postcard::serialized_size(value).expect("plain data always encodes");
    in_place_if_large(len, || {
        let mut bytes = vec![0; 1 + len];
        bytes[0] = VERSION;
        postcard::to_slice(value, &mut bytes[1..]).expect("the buffer has the measured size");
        bytes.into()
    })
}

pub(crate) fn decode<T: for<'de> Deserialize<'de>>(bytes: &[u8]) -> Result<T, ForwardError> {
    decode_start(bytes).map(|(value, _)| value)
}

/// Decodes a value from the start of `bytes`, and also returns the bytes after it.
fn decode_start<T: for<'de> Deserialize<'de>>(bytes: &[u8]) -> Result<(T, &[u8]), ForwardError> {
    match bytes.split_first() {
        Some((&VERSION, body)) => in_place_if_large(body.len(), || postcard::take_from_bytes(body))
            .map_err(|error| ForwardError::Malformed(error.into())),
        Some((&found, _)) => Err(ForwardError::Version { found, supported: VERSION }),
        None => Err(ForwardError::Empty),
    }
}
