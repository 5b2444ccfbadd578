//! Describes a DUMP payload, so that tests can compare streams whose blocks differ.

use super::primitives::Reader;
use super::{DumpError, Part, Visitor, decode, open_payload};
use alloc::{format, vec::Vec};

/// Everything in a payload except the boundaries of a stream's nodes.
///
/// # Errors
/// The payload is malformed.
pub fn contents(payload: &[u8]) -> Result<Vec<u8>, DumpError> {
    let (dialect, body) = open_payload(payload)?;
    let (&number, rest) = body.split_first().ok_or(DumpError::Value)?;
    let (mut reader, mut contents) = (Reader::new(rest), Contents(Vec::new()));
    decode(number, &dialect, &mut reader, &mut contents)?;
    while !reader.is_empty() {
        contents.0.extend(reader.take(1)?);
    }
    Ok(contents.0)
}

struct Contents(Vec<u8>);

impl Visitor for Contents {
    fn visit(&mut self, part: Part<'_>) -> Result<(), DumpError> {
        if !matches!(part, Part::NodeEnd { .. }) {
            self.0.extend(format!("{part:?}\n").bytes());
        }
        Ok(())
    }
}
