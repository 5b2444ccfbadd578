//! The libraries of functions that the whole cluster knows, as part of the cluster map.

use crate::recent::Recent;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The flags that a script can declare after `flags=`, and a function with `flags`.
pub const FLAGS: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// The script or function does not write.
pub const NO_WRITES: &str = FLAGS[0];

/// It may add data although `maxmemory` is exceeded.
pub const ALLOW_OOM: &str = FLAGS[1];
/// It must not run on a cluster.
pub const NO_CLUSTER: &str = FLAGS[3];

/// Most bytes of the texts of all libraries.
const BYTES_MAX: usize = 4 << 20;

/// Libraries by their names.
pub type Libraries = BTreeMap<String, FunctionLibrary>;

/// The function libraries of the cluster, with a version for conditional changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Functions {
    /// Increases with each change.
    version: u64,
    recent: Recent,
    libraries: Libraries,
    /// The name of the library that the last change deleted, if it deleted a single library.
    deleted: Option<String>,
}

/// A library that was loaded with FUNCTION LOAD.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FunctionLibrary {
    /// The Lua source code.
    pub text: Bytes,
    /// The library's functions, in the order in which it registers them.
    pub functions: Vec<Declared>,
}

/// A function, as its library registers it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declared {
    /// The function's name. FCALL matches it case-insensitively.
    pub name: String,
    /// The description that FUNCTION LIST shows.
    pub description: Option<String>,
    /// A bit for each of the flags, in the order of Redis' manual.
    flags: u8,
}

impl Declared {
    /// A function with these flags; `None` if one of them is unknown.
    pub fn new(name: String, description: Option<String>, flags: &[String]) -> Option<Declared> {
        let bits = flags.iter().map(|flag| FLAGS.iter().position(|known| known == flag).map(|bit| 1 << bit));
        let flags = bits.sum::<Option<u8>>()?;
        Some(Declared { name, description, flags })
    }

    /// The flags that the function declares.
    pub fn flags(&self) -> impl Iterator<Item = &'static str> {
        let flags = self.flags;
        FLAGS.into_iter().enumerate().filter(move |(bit, _)| flags & 1 << bit != 0).map(|(_, flag)| flag)
    }
}

/// Replaces all libraries. It applies only if they are still at version `base`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FunctionsChange {
    /// A random ID, by which the proposer recognizes that the change was applied.
    pub id: u64,
    /// The [`Functions::version`] on which the change is based.
    pub base: u64,
    /// The libraries after the change.
    pub libraries: Libraries,
    /// The name of the deleted library, if the change deletes a single library.
    pub deleted: Option<String>,
}

impl Functions {
    /// Returns the version, which increases with each change.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the libraries by name.
    pub fn libraries(&self) -> &Libraries {
        &self.libraries
    }

    /// Whether the most recent change deleted this library.
    pub fn has_just_deleted(&self, name: &str) -> bool {
        self.deleted.as_deref() == Some(name)
    }

    /// Whether the change with this ID is among the most recently applied ones.
    pub fn made(&self, id: u64) -> bool {
        self.recent.has(id)
    }

    /// Replaces the libraries with those of a primary.
    pub(crate) fn follow(&mut self, libraries: Libraries) {
        if libraries != self.libraries {
            (self.version, self.libraries, self.deleted) = (self.version + 1, libraries, None);
        }
    }

    /// Applies a change. Returns `false` if it is based on another version, or was already applied.
    pub fn change(&mut self, change: FunctionsChange) -> bool {
        if change.base != self.version || self.made(change.id) {
            return false;
        }
        self.version += 1;
        self.recent.note(change.id);
        (self.libraries, self.deleted) = (change.libraries, change.deleted);
        true
    }
}

/// Why a set of libraries cannot be stored. The texts are complete error replies.
#[derive(Debug, thiserror::Error)]
enum LibrariesError {
    #[error("ERR libraries of functions have at most {BYTES_MAX} bytes in all")]
    TooLarge,
    #[error("ERR Function {0} already exists")]
    DuplicateFunction(String),
}

/// Checks that these libraries can be loaded together.
///
/// # Errors
/// The error reply if two functions have the same name, ignoring case, or if the libraries are too large.
pub fn check(libraries: &Libraries) -> Result<(), String> {
    validate(libraries).map_err(|error| error.to_string())
}

fn validate(libraries: &Libraries) -> Result<(), LibrariesError> {
    let bytes: usize = libraries.values().map(|library| library.text.len()).sum();
    if bytes > BYTES_MAX {
        return Err(LibrariesError::TooLarge);
    }
    let mut names: Vec<_> =
        libraries.values().flat_map(|library| &library.functions).map(|function| &function.name).collect();
    names.sort_by_key(|name| name.to_ascii_lowercase());
    match names.windows(2).find(|pair| pair[0].eq_ignore_ascii_case(pair[1])) {
        Some(pair) => Err(LibrariesError::DuplicateFunction(pair[0].clone())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn library(functions: &[&str]) -> FunctionLibrary {
        let declared = |name: &&str| Declared::new((*name).to_owned(), None, &[]).unwrap();
        FunctionLibrary { text: Bytes::new(), functions: functions.iter().map(declared).collect() }
    }

    #[test]
    fn function_names_must_be_unique_ignoring_case() {
        let libraries = |second| Libraries::from([("a".into(), library(&["f", "g"])), ("b".into(), second)]);
        assert_eq!(check(&libraries(library(&["h"]))), Ok(()));
        assert!(check(&libraries(library(&["G"]))).is_err());
    }

    #[test]
    fn a_change_applies_once_and_only_to_its_base_version() {
        let mut functions = Functions::default();
        let change = |id, base| FunctionsChange {
            id,
            base,
            libraries: Libraries::from([(id.to_string(), library(&[]))]),
            deleted: None,
        };
        assert!(functions.change(change(7, 0)));
        assert!(!functions.change(change(7, 1)), "made before");
        assert!(!functions.change(change(8, 0)), "made from an older version");
        assert!(functions.made(7) && !functions.made(8) && functions.libraries().contains_key("7"));
    }

    #[test]
    fn flags_are_returned_as_declared() {
        let flags = ["no-cluster".to_owned(), "no-writes".to_owned()];
        let function = Declared::new("f".into(), None, &flags).unwrap();
        assert_eq!(function.flags().collect::<Vec<_>>(), ["no-writes", "no-cluster"]);
        assert_eq!(Declared::new("f".into(), None, &["x".to_owned()]), None);
    }
}
