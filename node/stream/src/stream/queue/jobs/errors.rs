//! The last error text of each pending entry. Under a quota, texts shrink to their first line, and then disappear.

use crate::command::{Quota, first_line};
use crate::containers::CowMap;
use alloc::vec::Vec;
use bytes::Bytes;
use weir_types::EntryId;

/// The memory of a text apart from its bytes. Quotas count it, so it is part of format level 9.
const TEXT_BYTES: u64 = 80;

#[derive(Clone, Default)]
pub(super) struct Errors {
    pub(super) texts: CowMap<EntryId, Bytes>,
    /// The entries whose text is longer than its first line. Derived from `texts`.
    long: CowMap<EntryId, ()>,
    bytes: u64,
}

fn cost(text: &[u8]) -> u64 {
    TEXT_BYTES + text.len() as u64
}

impl Errors {
    pub(super) fn memory_bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn long_count(&self) -> u64 {
        self.long.len() as u64
    }

    pub(super) fn set(&mut self, id: EntryId, text: Option<&[u8]>) {
        if let Some(old) = self.texts.set(id, text.map(Bytes::copy_from_slice)) {
            self.bytes -= cost(&old);
            self.long.remove(&id);
        }
        if let Some(text) = text {
            self.bytes += cost(text);
            if first_line(text).len() < text.len() {
                self.long.insert(id, ());
            }
        }
    }

    /// Replaces an entry's text with as much of `text` as `quota` allows.
    pub(super) fn set_within(&mut self, id: EntryId, text: &[u8], quota: &Quota) {
        self.set(id, None);
        let fits = |text: &&[u8]| !text.is_empty() && self.bytes + cost(text) <= quota.error_bytes_max;
        let whole = (self.long_count() < quota.long_errors_max).then_some(text);
        self.set(id, whole.into_iter().chain([first_line(text)]).find(fits));
    }

    /// Shortens or removes up to `limit` texts that exceed `quota`. None is removed while too many are long.
    pub(super) fn shrink(&mut self, quota: &Quota, limit: usize) {
        let surplus = self.long_count().saturating_sub(quota.long_errors_max).min(limit as u64) as usize;
        for id in Vec::from_iter(self.long.iter().take(surplus).map(|(id, ())| *id)) {
            let text = self.texts.get(&id).cloned();
            self.set(id, text.as_deref().map(first_line));
        }
        for _ in surplus..limit {
            let Some((&id, _)) = self.texts.last().filter(|_| self.bytes > quota.error_bytes_max) else {
                return;
            };
            self.set(id, None);
        }
    }
}
