//! Wipes, copies and restores data directories.

use crate::process::{Cluster, name};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};

/// Copies a directory tree. Creates `to` if necessary.
///
/// # Errors
/// A file cannot be read or written.
pub fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from).with_context(|| format!("cannot read {}", from.display()))? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// The total size of the files below `dir`. Files that disappear meanwhile count as empty.
///
/// # Panics
/// `dir` cannot be read.
pub fn bytes_in(dir: &Path) -> u64 {
    fn size(entry: fs::DirEntry) -> u64 {
        match entry.metadata() {
            Ok(meta) if meta.is_dir() => {
                fs::read_dir(entry.path()).map_or(0, |dir| dir.flatten().map(size).sum())
            }
            other => other.map_or(0, |meta| meta.len()),
        }
    }
    fs::read_dir(dir).expect("a directory").flatten().map(size).sum()
}

impl Cluster {
    /// Empties the data directory of a stopped node, as a new disk would.
    ///
    /// # Errors
    /// The node is running, or a file cannot be deleted.
    pub fn wipe(&self, node: usize) -> Result<()> {
        ensure!(!self.runs(node), "stop {} before wiping its directory", name(node));
        // The directory itself may be a mount point.
        fs::create_dir_all(self.data(node))?;
        for entry in fs::read_dir(self.data(node))? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Copies the data directory of a stopped or paused node to a new directory beside it.
    ///
    /// # Errors
    /// A file cannot be copied.
    pub fn copy_data(&self, node: usize) -> Result<PathBuf> {
        let copy = self.data(node).with_extension(format!("copy-{:08x}", rand::random::<u32>()));
        copy_dir(&self.data(node), &copy)?;
        Ok(copy)
    }

    /// Replaces the data directory of a stopped node with the contents of `copy`.
    ///
    /// # Errors
    /// The node is running, or a file cannot be copied.
    pub fn restore_data(&self, node: usize, copy: &Path) -> Result<()> {
        self.wipe(node)?;
        copy_dir(copy, &self.data(node))
    }
}
