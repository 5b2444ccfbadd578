//! Storage for the packed entries of a reply: a vector while it is built, reference-counted once it is shared.

use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Deref;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Serialized as a byte string, which postcard encodes exactly like a `Vec<u8>`.
#[derive(Debug, Clone)]
pub(crate) enum ReplyBuffer {
    Owned(Vec<u8>),
    Shared(Bytes),
}

impl ReplyBuffer {
    /// Copies the bytes first if others refer to them.
    pub(crate) fn make_mut(&mut self) -> &mut Vec<u8> {
        if let Self::Shared(bytes) = self {
            *self = Self::Owned(core::mem::take(bytes).into());
        }
        let Self::Owned(bytes) = self else { unreachable!("converted above") };
        bytes
    }

    pub(crate) fn share(&mut self) {
        if let Self::Owned(bytes) = self {
            *self = Self::Shared(core::mem::take(bytes).into());
        }
    }
}

impl Default for ReplyBuffer {
    fn default() -> Self {
        Self::Owned(Vec::new())
    }
}

impl Deref for ReplyBuffer {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        match self {
            Self::Owned(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

impl PartialEq for ReplyBuffer {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Serialize for ReplyBuffer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for ReplyBuffer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Bytes::deserialize(deserializer).map(Self::Shared)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wire_format_is_that_of_a_vector() {
        let bytes: Vec<u8> = (0..=255).collect();
        let encoded = postcard::to_vec(&bytes).unwrap();
        let buffer = ReplyBuffer::Owned(bytes);
        assert_eq!(postcard::to_vec(&buffer).unwrap(), encoded);
        assert_eq!(postcard::from_bytes::<ReplyBuffer>(&encoded).unwrap(), buffer);
    }
}
