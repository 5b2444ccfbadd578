//! The scripts that the whole cluster knows: those of SCRIPT LOAD, as part of the cluster map.
//!
//! What EVAL ran is known where it ran. A script that is not found is answered NOSCRIPT, and clients send it again; so the
//! oldest go when there are too many.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Most scripts.
const SCRIPTS_MAX: usize = 500;
/// Most bytes of all script texts together.
pub const BYTES_MAX: usize = 4 << 20;

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Library {
    /// How often all were forgotten.
    flushed: u64,
    /// Names and texts, the oldest first.
    scripts: Vec<(String, Bytes)>,
}

/// A change of the library. Proposed twice it is made once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LibraryChange {
    /// SCRIPT LOAD.
    Load {
        /// Name.
        sha: String,
        /// Text.
        text: Bytes,
    },
    /// SCRIPT FLUSH of a library that was flushed as often as this.
    Flush {
        /// See there.
        flushed: u64,
    },
}

impl Library {
    /// How often all were forgotten.
    pub fn flushed(&self) -> u64 {
        self.flushed
    }

    /// The text of this name.
    pub fn find(&self, sha: &str) -> Option<&Bytes> {
        self.scripts.iter().find(|(name, _)| name == sha).map(|(_, text)| text)
    }

    /// Makes a change; false if it was made before.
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
