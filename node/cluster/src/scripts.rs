//! The scripts that SCRIPT LOAD has stored in the cluster map.
//!
//! A script that EVAL ran is cached only on the node that ran it. An unknown script gets the reply NOSCRIPT, after
//! which clients send it again. It is therefore safe to evict the oldest scripts when there are too many.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The most scripts that the map holds.
const SCRIPTS_MAX: usize = 500;
/// Most bytes of all script texts together.
pub const BYTES_MAX: usize = 4 << 20;

/// The stored scripts of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Library {
    /// How many times the scripts have been flushed.
    flushed: u64,
    /// Names and texts, the oldest first.
    scripts: Vec<(String, Bytes)>,
}

/// A change to the stored scripts. Proposing it twice applies it once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LibraryChange {
    /// SCRIPT LOAD.
    Load {
        /// The script's SHA-1, in hex.
        sha: String,
        /// The script's source code.
        text: Bytes,
    },
    /// SCRIPT FLUSH.
    Flush {
        /// The value of [`Library::flushed`] on which the flush is based.
        flushed: u64,
    },
}

impl Library {
    /// How many times the scripts have been flushed.
    pub fn flushed(&self) -> u64 {
        self.flushed
    }

    /// Returns the script with this SHA-1.
    pub fn find(&self, sha: &str) -> Option<&Bytes> {
        self.scripts.iter().find(|(name, _)| name == sha).map(|(_, text)| text)
    }

    /// Applies a change. Returns `false` if it was already applied.
    pub fn change(&mut self, change: LibraryChange) -> bool {
        match change {
            LibraryChange::Load { sha, .. } if self.find(&sha).is_some() => return false,
            LibraryChange::Load { sha, text } => self.scripts.push((sha, text)),
            LibraryChange::Flush { flushed } if flushed != self.flushed => return false,
            LibraryChange::Flush { .. } => {
                self.flushed += 1;
                self.scripts.clear();
            }
        }
        let bytes = |scripts: &[(String, Bytes)]| scripts.iter().map(|(_, text)| text.len()).sum::<usize>();
        while self.scripts.len() > SCRIPTS_MAX || bytes(&self.scripts) > BYTES_MAX {
            self.scripts.remove(0);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(library: &mut Library, sha: &str, bytes: usize) -> bool {
        library.change(LibraryChange::Load { sha: sha.into(), text: vec![b'x'; bytes].into() })
    }

    #[test]
    fn a_library_that_is_full_forgets_its_oldest_scripts() {
        let mut library = Library::default();
        assert!(load(&mut library, "a", BYTES_MAX / 2) && load(&mut library, "b", BYTES_MAX / 2));
        assert!(!load(&mut library, "a", 1), "known");
        assert!(load(&mut library, "c", 1));
        assert_eq!(["a", "b", "c"].map(|sha| library.find(sha).is_some()), [false, true, true]);
        assert!(library.change(LibraryChange::Flush { flushed: 0 }));
        assert!(
            load(&mut library, "d", 1) && !library.change(LibraryChange::Flush { flushed: 0 }),
            "proposed twice"
        );
        assert!(library.find("d").is_some() && library.find("c").is_none());
    }
}
