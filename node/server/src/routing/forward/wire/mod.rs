//! Forwarded requests and their answers as bytes. The first byte is the version; numbers of variants are permanent.

mod reply;
mod request;

pub(crate) use reply::Value;
pub(super) use reply::{REPLY_CODEC, Told, Trailer, replace_lines};
pub(super) use request::{Request, UNKNOWN_SCRIPT};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use weir_env::in_place_if_large;

const VERSION: u8 = 1;

pub(crate) fn encode<T: Serialize>(value: &T) -> Bytes {
    // Measured first: a vector that grows would copy a large value again and reserve twice its size.
    let encoded =
        postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default()).and_then(|len| {
            in_place_if_large(len, || {
                let mut bytes = vec![0; 1 + len];
                bytes[0] = VERSION;
                postcard::to_slice(value, &mut bytes[1..])?;
                Ok(bytes)
            })
        });
    match encoded {
        Ok(bytes) => bytes.into(),
        Err(e) => unreachable!("plain data always encodes: {e}"),
    }
}

pub(crate) fn decode<T: for<'de> Deserialize<'de>>(bytes: &[u8]) -> Result<T, String> {
    decode_start(bytes).map(|(value, _)| value)
}

fn malformed(error: postcard::Error) -> String {
    format!("cannot decode forwarded commands: {error}")
}

/// Also returns the bytes after the value.
fn decode_start<T: for<'de> Deserialize<'de>>(bytes: &[u8]) -> Result<(T, &[u8]), String> {
    match bytes.split_first() {
        Some((&VERSION, body)) => {
            in_place_if_large(body.len(), || postcard::take_from_bytes(body)).map_err(malformed)
        }
        Some((other, _)) => Err(format!("forwarded request has version {other}, this build reads {VERSION}")),
        None => Err("forwarded request is empty".to_owned()),
    }
}
