//! Once its handlers succeed again, a queue drains however full its nodes are. Each job commits once, in the order of
//! its key, and with the payload that it was added with.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "full_queues_drain";
/// The time from the last fault to the end of a bad day, which includes the periods of failing handlers.
pub(crate) const WITHIN: Duration = Duration::from_secs(30);

/// Checks that all of `jobs` have committed.
pub(crate) fn check_committed(jobs: impl Iterator<Item = u64>, commits: &[u64]) -> Result<(), Evidence> {
    let commits = BTreeSet::from_iter(commits);
    let mut missing = jobs.filter(|job| !commits.contains(job));
    let Some(first) = missing.next() else { return Ok(()) };
    Err(evidence!("job {first} and {} more have not committed", missing.count()))
}

/// Checks that the jobs of each lane have committed at most once, and in ascending order.
pub(crate) fn check_once_in_order(commits: &[u64], lane: impl Fn(u64) -> u64) -> Result<(), Evidence> {
    let mut latest = BTreeMap::new();
    for &job in commits {
        if let Some(before) = latest.insert(lane(job), job).filter(|before| *before >= job) {
            return Err(evidence!("job {job} committed after job {before} of the same key"));
        }
    }
    Ok(())
}

/// Checks that a job was delivered with the payload that it was added with.
pub(crate) fn check_payload(job: u64, delivered: Option<&str>, added: &str) -> Result<(), Evidence> {
    if delivered != Some(added) {
        return Err(evidence!("job {job} was added with {added:?}, but delivered with {delivered:?}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_payload_is_seen() {
        assert!(check_payload(1, Some("a"), "a").is_ok());
        assert!(check_payload(1, Some("b"), "a").is_err() && check_payload(1, None, "a").is_err());
    }

    #[test]
    fn a_missing_repeated_or_overtaken_job_is_seen() {
        assert!(check_committed(2..=3, &[3, 2]).is_ok());
        assert!(check_committed(1..=3, &[3, 2]).is_err());
        assert!(check_once_in_order(&[2, 1, 3], |job| job % 2).is_ok());
        assert!(check_once_in_order(&[3, 2, 1], |job| job % 2).is_err());
        assert!(check_once_in_order(&[1, 2, 1], |job| job).is_err());
    }
}
