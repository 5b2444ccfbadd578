//! The steps of a checkpoint and of a compaction, as a disk sees them.

use std::{io::Read, path::Path};

use serde::{Deserialize, Serialize};

use super::{Changes, Point};

/// This much of a payload identifies its first block.
const PREFIX_BYTES: usize = 96;

/// A disk change at which a crash can be aimed. The manifest is the snapshot file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DiskStep {
    BlockCreate,
    BlockWrite,
    BlockSync,
    BlockSyncDirectory,
    ManifestCreate,
    ManifestWrite,
    ManifestSync,
    ManifestRename,
    ManifestSyncDirectory,
    ManifestRemove,
    /// The first changes to the log after a manifest is published, which include the purge.
    LogPurge,
    BlockRemove,
    /// A write of a block that a block file already holds.
    Compaction,
}

impl DiskStep {
    pub(crate) const ALL: [Self; 13] = [
        Self::BlockCreate,
        Self::BlockWrite,
        Self::BlockSync,
        Self::BlockSyncDirectory,
        Self::ManifestCreate,
        Self::ManifestWrite,
        Self::ManifestSync,
        Self::ManifestRename,
        Self::ManifestSyncDirectory,
        Self::ManifestRemove,
        Self::LogPurge,
        Self::BlockRemove,
        Self::Compaction,
    ];

    /// Its column in the coverage table.
    pub(crate) fn name(self) -> String {
        let Point(kind, what) = if self == Self::LogPurge { Point("log", "purge") } else { self.point() };
        format!("{kind} {what}")
    }

    /// The change that begins it.
    pub(super) fn point(self) -> Point {
        match self {
            Self::BlockCreate => Point("block", "create"),
            Self::BlockWrite => Point("block", "write"),
            Self::BlockSync => Point("block", "sync"),
            Self::BlockSyncDirectory => Point("block", "sync directory"),
            Self::ManifestCreate => Point("snapshot", "create"),
            Self::ManifestWrite => Point("snapshot", "write"),
            Self::ManifestSync => Point("snapshot", "sync"),
            Self::ManifestRename | Self::LogPurge => Point("snapshot", "rename"),
            Self::ManifestSyncDirectory => Point("snapshot", "sync directory"),
            Self::ManifestRemove => Point("snapshot", "remove"),
            Self::BlockRemove => Point("block", "remove"),
            Self::Compaction => Point("compaction", "write"),
        }
    }

    /// The changes that count once it has begun.
    pub(super) fn then(self) -> Changes {
        if self == Self::LogPurge { Changes::Log } else { Changes::Rare }
    }
}

pub(crate) fn is_block_file(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "zst")
}

/// Appends the payloads of a block file to `out`, up to the first frame that is torn or damaged.
pub(super) fn decode(mut file: &[u8], out: &mut Vec<u8>) {
    // A payload of several frames starts with a skippable frame, whose contents start with their dictionary.
    const SKIPPABLE_MAGIC: [u8; 4] = 0x184D_2A50_u32.to_le_bytes();
    let decode_frame = |bytes: &[u8], dictionary: &[u8], out: &mut Vec<u8>| {
        zstd::Decoder::with_dictionary(bytes, dictionary)?.single_frame().read_to_end(out)
    };
    let mut dictionary = Vec::new();
    while let Ok(len @ 1..) = zstd::zstd_safe::find_frame_compressed_size(file) {
        let decoded = if file.starts_with(&SKIPPABLE_MAGIC) {
            dictionary.clear();
            decode_frame(&file[8..len], &[], &mut dictionary)
        } else {
            decode_frame(&file[..len], &dictionary, out)
        };
        if decoded.is_err() {
            return;
        }
        file = &file[len..];
    }
}

/// Whether `frame` begins with a block that is among `payloads`.
pub(super) fn repeats(frame: &[u8], payloads: &[u8]) -> bool {
    let mut payload = Vec::new();
    decode(frame, &mut payload);
    payload.get(..PREFIX_BYTES).is_some_and(|prefix| memchr::memmem::find(payloads, prefix).is_some())
}
