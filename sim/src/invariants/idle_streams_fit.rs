//! Streams whose newest blocks together exceed `maxmemory` get no `OOM`, and keep their entries when those are sealed and merged.

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "idle_streams_fit";

pub(crate) fn refused(key: &str, error: &str) -> Evidence {
    evidence!("an append to {key} gets {error:?}, although the indexes of all streams fit into memory")
}

/// Compares the numbers and values of a stream's entries with those that its only writer has left.
pub(crate) fn check(key: &str, found: &[(u64, String)], written: &[(u64, String)]) -> Result<(), Evidence> {
    let numbers = |entries: &[(u64, String)]| Vec::from_iter(entries.iter().map(|(number, _)| *number));
    if numbers(found) != numbers(written) {
        return Err(evidence!(
            "{key} has the entries {:?} instead of {:?}",
            numbers(found),
            numbers(written)
        ));
    }
    match found.iter().zip(written).find(|(found, written)| found != written) {
        Some(((number, _), _)) => {
            Err(evidence!("entry {number} of {key} has another value than was written"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_and_a_changed_entry_are_seen() {
        let written = [(1, "a".to_owned()), (2, "b".to_owned())];
        assert!(check("s", &written, &written).is_ok());
        assert!(check("s", &written[1..], &written).is_err());
        assert!(check("s", &[(1, "b".to_owned())], &written[..1]).is_err());
    }
}
