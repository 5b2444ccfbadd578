//! Stream entries and their IDs.

use bytes::Bytes;
use std::fmt;
use std::str::FromStr;

/// The ID of a stream entry, written `ms-seq`.
///
/// IDs strictly increase within a stream.
///
/// # Examples
///
/// ```
/// use weir_client::EntryId;
/// let id: EntryId = "1700000000000-3".parse()?;
/// assert_eq!((id.ms, id.seq), (1_700_000_000_000, 3));
/// assert!(EntryId::MIN < id && id < EntryId::MAX);
/// # Ok::<(), weir_client::Error>(())
/// ```
// This delegates to `weir_types::EntryId` instead of re-exporting it: `FromStr::Err` is this crate's
// `Error`, and the orphan rule allows that impl only on a local type. A newtype would hide the fields.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId {
    /// Milliseconds since the Unix epoch by the server's clock, unless the ID was set explicitly.
    pub ms: u64,
    /// The sequence number within the millisecond.
    pub seq: u64,
}

impl EntryId {
    /// The ID `0-0`, which is less than the ID of any entry.
    pub const MIN: EntryId = EntryId::from_shared(weir_types::EntryId::MIN);
    /// The largest possible ID.
    pub const MAX: EntryId = EntryId::from_shared(weir_types::EntryId::MAX);

    /// Creates an ID from its two parts.
    pub const fn new(ms: u64, seq: u64) -> Self {
        EntryId { ms, seq }
    }

    /// Returns the next ID, or `None` for [`EntryId::MAX`].
    #[inline]
    pub fn next(self) -> Option<EntryId> {
        self.to_shared().next().map(EntryId::from_shared)
    }

    #[inline]
    const fn to_shared(self) -> weir_types::EntryId {
        weir_types::EntryId::new(self.ms, self.seq)
    }

    #[inline]
    const fn from_shared(id: weir_types::EntryId) -> EntryId {
        EntryId::new(id.ms, id.seq)
    }

    // Stricter than the server's parser, which also accepts `5`, ` 5-1` and `5--0` because Redis does.
    pub(crate) fn from_bytes(text: &[u8]) -> Option<EntryId> {
        let (ms, seq) = std::str::from_utf8(text).ok()?.split_once('-')?;
        Some(EntryId { ms: ms.parse().ok()?, seq: seq.parse().ok()? })
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.to_shared(), f)
    }
}

impl FromStr for EntryId {
    type Err = crate::Error;

    /// Parses `ms-seq`. Both parts are required.
    fn from_str(text: &str) -> Result<EntryId, crate::Error> {
        EntryId::from_bytes(text.as_bytes())
            .ok_or_else(|| crate::Error::Invalid(format!("{text:?} is not an entry id")))
    }
}

/// A stream entry.
///
/// Its fields share the buffer of the reply that contained it. Copy any data that you keep for a long
/// time, so that the buffer can be freed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The ID of the entry.
    pub id: EntryId,
    /// The `(field, value)` pairs, in insertion order.
    ///
    /// Empty if the entry was deleted while it was pending. Only
    /// [`XReadGroup::pending_after`](crate::XReadGroup::pending_after) returns such entries.
    pub fields: Vec<(Bytes, Bytes)>,
}

impl Entry {
    /// Returns the value of the first field with this name.
    ///
    /// # Examples
    ///
    /// ```
    /// use weir_client::{Entry, EntryId};
    /// let entry = Entry { id: EntryId::new(1, 0), fields: vec![("k".into(), "v".into())] };
    /// assert_eq!(entry.get("k"), Some(&b"v"[..]));
    /// assert_eq!(entry.get("other"), None);
    /// ```
    pub fn get(&self, field: impl AsRef<[u8]>) -> Option<&[u8]> {
        let field = field.as_ref();
        self.fields.iter().find(|(name, _)| name == field).map(|(_, value)| value.as_ref())
    }

    /// Like [`Entry::get`], but returns a string, or `None` if the value is not valid UTF-8.
    pub fn get_str(&self, field: impl AsRef<[u8]>) -> Option<&str> {
        self.get(field).and_then(|value| std::str::from_utf8(value).ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_carries_into_the_milliseconds() {
        assert_eq!(EntryId::MIN.next(), Some(EntryId::new(0, 1)));
        assert_eq!(EntryId::new(5, u64::MAX).next(), Some(EntryId::new(6, 0)));
        assert_eq!(EntryId::MAX.next(), None);
    }

    #[test]
    fn only_a_complete_id_parses() {
        let id: EntryId = "5-1".parse().unwrap();
        assert_eq!(format!("{id} {id:?}"), "5-1 EntryId { ms: 5, seq: 1 }");
        for text in ["5", "5-", " 5-1", "5--0", "5-1\0"] {
            assert!(matches!(text.parse::<EntryId>(), Err(crate::Error::Invalid(_))), "{text:?}");
        }
    }
}
