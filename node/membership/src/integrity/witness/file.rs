//! The file `witness`: a little-endian CRC-32C of the rest, then an encoded [`Record`].
//!
//! Losing it weakens detection but never fences a healthy node, so a damaged file is ignored.

use super::evidence::Evidence;
use super::history::History;
use crate::integrity::codec::{self, DecodeError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use weir_env::Disk;
use weir_raft::NodeId;

const FILE: &str = "witness";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    cluster_id: String,
    node_id: String,
    pub(super) history: History,
    pub(super) peers: BTreeMap<NodeId, Evidence>,
}

impl Record {
    /// Returns an empty record unless `dir` has an intact one of this node and cluster.
    pub(super) fn load(disk: &dyn Disk, dir: &Path, cluster_id: &str, node_id: &str) -> Record {
        let path = dir.join(FILE);
        if disk.exists(&path) {
            match read(disk, &path) {
                Ok(record) if record.cluster_id == cluster_id && record.node_id == node_id => return record,
                // `weir recover` has assigned a new identity.
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(
                        target: "weir_integrity::witness::file",
                        ?path, error = error.to_string(), "cannot read the rollback evidence; collecting it again"
                    )
                }
            }
        }
        Record { cluster_id: cluster_id.to_owned(), node_id: node_id.to_owned(), ..Record::default() }
    }

    pub(super) fn save(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let body = codec::encode(self);
        disk.write_atomic(&dir.join(FILE), &[&crc32c::crc32c(&body).to_le_bytes()[..], &body[..]].concat())
    }
}

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("checksum mismatch")]
    ChecksumMismatch,
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

fn read(disk: &dyn Disk, path: &Path) -> Result<Record, ReadError> {
    let bytes = disk.read(path)?;
    match bytes.split_first_chunk() {
        Some((crc, body)) if u32::from_le_bytes(*crc) == crc32c::crc32c(body) => Ok(codec::decode(body)?),
        _ => Err(ReadError::ChecksumMismatch),
    }
}
