//! The segment files that the WAL needs, so that a running node can notice when one is removed or truncated. The writer
//! would not: writes and syncs of a file that is open keep succeeding.

use std::io;
use std::path::PathBuf;

use weir_env::OpenMode;

use crate::queue::{Inventory, Shared};
use crate::writer::Writer;
use crate::{owner, segment};

impl Writer {
    /// Must be called after a segment was added, and before one is deleted.
    pub(crate) fn update_inventory(&self) {
        let mut inventory = self.shared.inventory.lock().clone();
        if !inventory.segments.contains_key(&self.tail.number) {
            inventory.tail_id = self.shared.env.disk.file_id(&self.tail.path).ok();
        }
        inventory.has_owner =
            inventory.has_owner || self.shared.env.disk.exists(&self.shared.dir.join(owner::FILE));
        inventory.segments.retain(|number, _| self.segments.contains_key(number));
        for number in self.segments.keys() {
            inventory.segments.entry(*number).or_insert_with(|| self.shared.file_len(*number).unwrap_or(0));
        }
        *self.shared.inventory.lock() = inventory;
        self.shared.readers.keep_open(self.segments.keys().copied());
    }

    /// Makes room for `bytes` in a tail whose file was removed, and returns whether it did. No recovery will read that
    /// file. Starting a new segment would fail and stop the node, whose memory may be the last copy.
    pub(crate) fn grow_removed_tail(&mut self, bytes: u64) -> bool {
        let capacity = self.tail.capacity + bytes.max(self.shared.spares.segment_bytes());
        // The location of an entry has a 32-bit offset.
        if capacity > u64::from(u32::MAX) || self.shared.missing_segment(1).is_none() {
            return false;
        }
        self.tail.capacity = capacity;
        true
    }
}

impl Shared {
    fn file_len(&self, segment: u64) -> io::Result<u64> {
        self.env.disk.open(&self.dir.join(segment::name(segment)), OpenMode::Read)?.len()
    }

    /// Returns a segment that was removed, replaced or truncated, among the newest `count`. For more than one, the owner file is
    /// checked too. An IO error is no evidence of a removal.
    pub(crate) fn missing_segment(&self, count: usize) -> Option<PathBuf> {
        let Inventory { segments, mut tail_id, has_owner } = self.inventory.lock().clone();
        let owner = self.dir.join(owner::FILE);
        let is_gone =
            |path| self.env.disk.file_id(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        if has_owner && count > 1 && is_gone(&owner) {
            return Some(owner);
        }
        for (number, len) in segments.into_iter().rev().take(count) {
            let path = self.dir.join(segment::name(number));
            let expected = tail_id.take();
            let is_missing = match self.env.disk.file_id(&path) {
                Ok(id) => {
                    expected.is_some_and(|expected| id != expected)
                        || self.file_len(number).is_ok_and(|found| found < len)
                }
                Err(error) => error.kind() == io::ErrorKind::NotFound,
            };
            // The writer may have deleted it meanwhile.
            if is_missing && self.inventory.lock().segments.contains_key(&number) {
                return Some(path);
            }
        }
        None
    }
}
