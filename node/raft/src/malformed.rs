//! The error for bytes that postcard cannot decode. Its own messages are only the names of its variants.

use postcard::{DecodeError, DeserializerError, UnexpectedEnd};
use std::convert::Infallible;

/// Why stored or received bytes could not be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The bytes end within a value.
    #[error("the data is truncated")]
    Truncated,
    /// A value is invalid, or unknown to this version.
    #[error("the data has an invalid value, or one from a newer version")]
    Invalid,
}

impl From<DeserializerError<UnexpectedEnd, Infallible>> for Malformed {
    fn from(error: DeserializerError<UnexpectedEnd, Infallible>) -> Self {
        match error {
            DeserializerError::Decode(DecodeError::Pop(_)) => Malformed::Truncated,
            _ => Malformed::Invalid,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_data_is_told_from_invalid_data() {
        let why = |bytes: &[u8]| Malformed::from(postcard::from_bytes::<(u8, bool)>(bytes).unwrap_err());
        assert_eq!([why(&[1]), why(&[1, 2])], [Malformed::Truncated, Malformed::Invalid]);
    }
}
