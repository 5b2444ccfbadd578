//! Reads past data that Weir cannot store.

use super::Reason;
use weir_stream::DumpError;
use weir_stream::dump::types::{ARRAY, GCRA, MODULE};
use weir_stream::dump::{Input, Part, Visitor};

/// Ignores a value of a known type.
pub(super) struct Discard;

impl Visitor for Discard {
    fn visit(&mut self, _: Part<'_>) -> Result<(), DumpError> {
        Ok(())
    }
}

/// Whether [`value`] can skip this type.
pub(super) fn is_skippable(number: u8) -> bool {
    matches!(number, MODULE | ARRAY | GCRA)
}

/// Skips a value of a type that Weir lacks.
pub(super) fn value(number: u8, from: &mut impl Input) -> Result<Reason, DumpError> {
    match number {
        MODULE => module(from),
        ARRAY => array(from).map(|()| Reason::Unsupported("an array")),
        GCRA => from.number().map(|_| Reason::Unsupported("a GCRA rate limiter")),
        _ => Err(DumpError::Type(number)),
    }
}

/// Skips a module's value or global data. The ID is a name of nine six-bit characters and a ten-bit version.
pub(super) fn module(from: &mut impl Input) -> Result<Reason, DumpError> {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let id = from.number()?;
    module_fields(from)?;
    Ok(Reason::Module((0..9).map(|at| char::from(ALPHABET[(id >> (58 - 6 * at)) as usize & 63])).collect()))
}

/// Skips a key's metadata: for each class a four-byte ID and a module's fields.
pub(super) fn key_metadata(from: &mut impl Input) -> Result<(), DumpError> {
    (0..from.number()?).try_for_each(|_| from.array::<4>().and_then(|_| module_fields(from)))
}

/// Each field has a tag: end, signed, unsigned, float, double or string.
fn module_fields(from: &mut impl Input) -> Result<(), DumpError> {
    loop {
        match from.number()? {
            0 => return Ok(()),
            1 | 2 => _ = from.number()?,
            3 => _ = from.array::<4>()?,
            4 => _ = from.array::<8>()?,
            5 => _ = from.string()?,
            _ => return Err(DumpError::Value),
        }
    }
}

/// A count and an optional insert position, then each element's index and tag: string, integer, double or short string.
fn array(from: &mut impl Input) -> Result<(), DumpError> {
    let count = from.number()?;
    if from.number()? != 0 {
        from.number()?;
    }
    for _ in 0..count {
        from.number()?;
        match from.number()? {
            0 | 3 => _ = from.string()?,
            1 | 2 => _ = from.array::<8>()?,
            _ => return Err(DumpError::Value),
        }
    }
    Ok(())
}
