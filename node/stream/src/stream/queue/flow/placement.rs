//! Derives an entry's ordering key, priority and filter result from its fields.

use super::Flow;
use super::tag::Level;
use crate::command::{PRIORITY_DEFAULT, Placement, Selection};
use alloc::{borrow::Cow, format};
use bytes::Bytes;
use siphasher::sip128::SipHasher24;

/// The maximum length of a stored ordering key. Longer ones are shortened.
const KEY_BYTES_MAX: usize = 128;

/// Converts a field's value to an ordering key. The end of a long value is replaced by a 128-bit hash of the whole
/// value. Shortening the result again does not change it.
pub(crate) fn shortened(value: &[u8]) -> Cow<'_, [u8]> {
    if value.len() <= KEY_BYTES_MAX {
        return value.into();
    }
    let hash = format!("#{:032x}", SipHasher24::new().hash(value).as_u128());
    [&value[..KEY_BYTES_MAX - hash.len()], hash.as_bytes()].concat().into()
}

/// The settings of a group that name fields of its entries.
#[derive(Debug, Clone)]
pub(crate) struct Fields {
    key_field: Option<Bytes>,
    selection: Selection,
}

impl Fields {
    /// As [`Flow::place`].
    pub(crate) fn place<'a>(&self, strings: impl Iterator<Item = &'a [u8]>) -> Placement<Cow<'a, [u8]>> {
        place(self.key_field.as_ref(), &self.selection, strings)
    }
}

impl Flow {
    /// A copy of the settings that [`Flow::place`] uses.
    pub(crate) fn fields(&self) -> Fields {
        Fields { key_field: self.state.limits.key_field.clone(), selection: self.selection().clone() }
    }

    /// Returns the placement of an entry, given its alternating field names and values. If a field occurs more than
    /// once, its first value is used.
    pub(super) fn place<'a>(&self, strings: impl Iterator<Item = &'a [u8]>) -> Placement<Cow<'a, [u8]>> {
        place(self.state.limits.key_field.as_ref(), self.selection(), strings)
    }
}

fn place<'a>(
    key_field: Option<&Bytes>,
    selection: &Selection,
    mut strings: impl Iterator<Item = &'a [u8]>,
) -> Placement<Cow<'a, [u8]>> {
    let filter = selection.filter.as_ref();
    let mut wanted = [key_field, selection.priority_field.as_ref(), filter.map(|filter| &filter.field)];
    let mut values = [None; 3];
    while wanted.iter().any(Option::is_some)
        && let Some((name, value)) = strings.next().zip(strings.next())
    {
        for (wanted, found) in wanted.iter_mut().zip(&mut values) {
            if wanted.take_if(|wanted| wanted[..] == *name).is_some() {
                *found = Some(value);
            }
        }
    }
    let [key, priority, filtered] = values;
    Placement {
        key: key.map(shortened),
        priority: priority.and_then(priority_of).unwrap_or(PRIORITY_DEFAULT),
        matches: filter.is_none_or(|filter| filtered.is_some_and(|value| filter.matches(value))),
    }
}

/// Parses a priority, which is a single digit.
fn priority_of(value: &[u8]) -> Option<u8> {
    let [digit] = value else { return None };
    Level::of_priority(digit.checked_sub(b'0')?).map(Level::priority)
}
