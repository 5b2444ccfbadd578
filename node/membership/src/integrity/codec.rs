//! The encoding of this module's messages and file: a version byte, then postcard.
//!
//! The order of fields and variants is fixed within a version.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

const VERSION: u8 = 1;

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_extend(value, vec![VERSION]).expect("plain data always encodes").into()
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match bytes.split_first() {
        Some((&VERSION, rest)) => {
            postcard::from_bytes(rest).map_err(|error| format!("malformed data: {error}"))
        }
        Some((version, _)) => Err(format!("unknown format version {version}")),
        None => Err("no data".to_owned()),
    }
}
