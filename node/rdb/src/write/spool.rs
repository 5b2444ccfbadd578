//! Holds the sections of a value until their counts, which precede them in the file, are known.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;

/// More than this goes to a temporary file.
const MEMORY_BYTES_MAX: usize = 4 << 20;

/// A part of the current key that is written in one piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Section {
    /// Elements, members, fields or stream nodes.
    Items,
    /// The pending list of the group with this index.
    Pending(usize),
    /// The IDs that a consumer of a group owns.
    Owned(usize, u32),
    /// The records of the producer with this index.
    Records(usize),
}

#[derive(Default)]
struct Contents {
    count: u64,
    /// Offsets and lengths in the file. They precede `memory`, and end where an item ends.
    extents: Vec<(u64, usize)>,
    memory: Vec<u8>,
}

pub(super) struct Spool {
    directory: PathBuf,
    /// Has no name, so it disappears with the process.
    file: Option<File>,
    file_bytes: u64,
    memory_bytes: usize,
    sections: BTreeMap<Section, Contents>,
}

impl Spool {
    pub(super) fn new(directory: PathBuf) -> Spool {
        Spool { directory, file: None, file_bytes: 0, memory_bytes: 0, sections: BTreeMap::new() }
    }

    /// Adds one item to a section.
    pub(super) fn push(&mut self, section: Section, write: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        let contents = self.sections.entry(section).or_default();
        let before = contents.memory.len();
        write(&mut contents.memory);
        contents.count += 1;
        self.memory_bytes += contents.memory.len() - before;
        if self.memory_bytes > MEMORY_BYTES_MAX { self.spill() } else { Ok(()) }
    }

    pub(super) fn count(&self, section: Section) -> u64 {
        self.sections.get(&section).map_or(0, |contents| contents.count)
    }

    /// Passes a section to `take` in pieces of whole items.
    pub(super) fn replay(
        &self,
        section: Section,
        mut take: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let Some(contents) = self.sections.get(&section) else { return Ok(()) };
        if let Some(mut file) = self.file.as_ref() {
            let mut buffer = Vec::new();
            for &(offset, len) in &contents.extents {
                buffer.resize(len, 0);
                file.seek(SeekFrom::Start(offset))?;
                file.read_exact(&mut buffer)?;
                take(&buffer)?;
            }
        }
        take(&contents.memory)
    }

    pub(super) fn clear(&mut self) {
        self.sections.clear();
        (self.file, self.file_bytes, self.memory_bytes) = (None, 0, 0);
    }

    fn spill(&mut self) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(&self.directory)?),
        };
        // A replay moves the position.
        file.seek(SeekFrom::End(0))?;
        let mut file = io::BufWriter::new(file);
        for contents in self.sections.values_mut().filter(|contents| !contents.memory.is_empty()) {
            let bytes = std::mem::take(&mut contents.memory);
            file.write_all(&bytes)?;
            contents.extents.push((self.file_bytes, bytes.len()));
            self.file_bytes += bytes.len() as u64;
        }
        self.memory_bytes = 0;
        file.flush()
    }
}
