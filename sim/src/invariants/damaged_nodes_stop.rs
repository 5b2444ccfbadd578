//! A node exits by itself only after a disk fault that the simulator injected, and its error names the cause.

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "damaged_nodes_stop";

/// The injected fault that allows a node to exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Excuse {
    /// One of its files was damaged.
    Damaged,
    /// Its disk was replaced by an empty one.
    Wiped,
    /// A sync of its disk was made to fail.
    SyncFails,
}

/// Checks `said`, the error message of a node that exited by itself.
pub(crate) fn check(node: &str, excuse: Option<Excuse>, said: &str) -> Result<(), Evidence> {
    let named = match excuse {
        None => return Err(evidence!("{node} exited unexpectedly: {said}")),
        Some(Excuse::Damaged) => [
            "damaged",
            "corrupt",
            "truncated",
            "missing",
            "lost",
            "holds no",
            "cannot be read",
            "not a",
            "back in time",
        ]
        .as_slice(),
        Some(Excuse::Wiped) => &["lost its data", "rejoin"],
        Some(Excuse::SyncFails) => &["cannot sync", "WAL failure", "cannot prepare", "cannot fill", "error"],
    };
    if named.iter().any(|word| said.contains(word)) {
        return Ok(());
    }
    Err(evidence!("{node} exited with an error that does not name the cause ({excuse:?}): {said}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_stops_without_reason_or_without_words_is_seen() {
        assert!(check("n1", None, "file is damaged at byte 7").is_err());
        assert!(check("n1", Some(Excuse::Damaged), "file is damaged at byte 7").is_ok());
        assert!(check("n1", Some(Excuse::Damaged), "ended").is_err());
        assert!(check("n1", Some(Excuse::Wiped), "ended").is_err());
    }
}
