//! The payload of FUNCTION DUMP: the code of each library after an opcode, followed by the usual footer.

use super::primitives::Reader;
use super::{DumpError, Input, put_footer, put_string, sound};
use alloc::vec::Vec;
use bytes::Bytes;

const LIBRARY: u8 = 245;
/// Redis 7.0 is the first that has functions.
const VERSION: u16 = 10;

/// A payload of these libraries.
pub fn dump_functions<'a>(texts: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    for text in texts {
        out.push(LIBRARY);
        put_string(&mut out, text);
    }
    put_footer(&mut out, VERSION);
    out
}

/// Returns the code of each library in a payload.
///
/// # Errors
/// The payload is damaged, or holds anything other than libraries.
pub fn load_functions(payload: &[u8]) -> Result<Vec<Bytes>, DumpError> {
    let mut rest = Reader::new(sound(payload)?);
    let mut texts = Vec::new();
    while !rest.is_empty() {
        match rest.take(1)? {
            [LIBRARY] => texts.push(Bytes::from(rest.string()?)),
            [other] => return Err(DumpError::Type(*other)),
            _ => return Err(DumpError::Value),
        }
    }
    Ok(texts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_of_redis_are_read() {
        // FUNCTION DUMP of Redis 8.10.2, with one library and with none.
        let payload =
            b"\xf56#!lua name=a\nredis.register_function(1,function() end)\x0f\x00\xf6n\xc7\xa4_\x8a\xd3\xab";
        let text = &payload[2..56];
        assert_eq!(load_functions(payload).unwrap(), [text]);
        assert_eq!(load_functions(&dump_functions([text, b""].into_iter())).unwrap(), [text, b""]);
        assert_eq!(load_functions(&dump_functions([].into_iter())), Ok(Vec::new()));
        let mut damaged = *payload;
        damaged[7] ^= 1;
        assert_eq!(load_functions(&damaged), Err(DumpError::Footer));
    }
}
