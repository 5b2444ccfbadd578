//! The name of an ordering key.

use crate::containers::HashIndex;
use triomphe::Arc;

/// A name of up to this many bytes needs no allocation.
const SHORT_BYTES_MAX: usize = 22;

#[derive(Clone)]
pub(super) enum Name {
    /// Stands for all entries that lack the KEYFIELD, and for all entries of a group without one. They take turns as one
    /// key, but PERKEY and KEYRATE do not limit them.
    None,
    Short {
        len: u8,
        bytes: [u8; SHORT_BYTES_MAX],
    },
    Long(Arc<[u8]>),
}

impl Name {
    pub(super) fn new(name: Option<&[u8]>) -> Name {
        match name {
            None => Name::None,
            Some(name) if name.len() > SHORT_BYTES_MAX => Name::Long(name.into()),
            Some(name) => {
                let mut bytes = [0; SHORT_BYTES_MAX];
                bytes[..name.len()].copy_from_slice(name);
                Name::Short { len: name.len() as u8, bytes }
            }
        }
    }

    pub(super) fn is_some(&self) -> bool {
        !matches!(self, Name::None)
    }

    pub(super) fn get(&self) -> Option<&[u8]> {
        match self {
            Name::None => None,
            Name::Short { len, bytes } => Some(&bytes[..usize::from(*len)]),
            Name::Long(bytes) => Some(bytes),
        }
    }

    /// The memory that the name has allocated.
    pub(super) fn heap_bytes(&self) -> usize {
        const ARC: usize = 24;
        if let Name::Long(bytes) = self { ARC + bytes.len() } else { 0 }
    }
}

/// The hash by which a name is found. From format level 10, it is stored in the rows of hashed usage.
pub(super) fn hash(name: Option<&[u8]>) -> u32 {
    name.map_or(0, HashIndex::hash)
}
