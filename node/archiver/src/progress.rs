//! How far each shard is archived, according to the reports that this node has received.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use weir_cluster::ShardId;

/// A leader's report about its shard. Times are Unix milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The term of the reporting leader.
    pub(crate) term: u64,
    /// The archive needs the log after this index.
    pub(crate) index: Option<u64>,
    /// The latest restorable time.
    pub(crate) archived_ms: Option<u64>,
    pub(crate) base_ms: Option<u64>,
    pub(crate) log_error: Option<String>,
    pub(crate) base_error: Option<String>,
}

/// A shard, or `None` for the meta group.
pub(crate) type Subject = Option<ShardId>;

/// The reports for one archive.
#[derive(Default)]
pub(crate) struct Board(Mutex<Reports>);

#[derive(Default)]
struct Reports {
    latest: BTreeMap<Subject, Progress>,
    unpublished: BTreeSet<Subject>,
}

impl Board {
    pub(crate) fn get(&self, subject: Subject) -> Progress {
        self.0.lock().latest.get(&subject).cloned().unwrap_or_default()
    }

    /// Changes the report of a group that this node leads in `term`, and returns the previous one.
    pub(crate) fn update(&self, subject: Subject, term: u64, change: impl FnOnce(&mut Progress)) -> Progress {
        let mut reports = self.0.lock();
        reports.unpublished.insert(subject);
        let progress = reports.latest.entry(subject).or_default();
        let previous = progress.clone();
        if term >= progress.term {
            progress.term = term;
            change(progress);
        }
        previous
    }

    /// Stores another node's reports, except those of deposed leaders.
    pub(crate) fn accept(&self, heard: Vec<(Subject, Progress)>) {
        let mut reports = self.0.lock();
        for (subject, mut progress) in heard {
            let known = reports.latest.entry(subject).or_default();
            if progress.term >= known.term {
                // A leader that has restarted knows less than it reported before, until it has reached the store.
                progress.index = progress.index.or(known.index);
                progress.archived_ms = progress.archived_ms.max(known.archived_ms);
                *known = progress;
            }
        }
    }

    /// This node's reports that changed since the last call.
    pub(crate) fn take_unpublished(&self) -> Vec<(Subject, Progress)> {
        let mut reports = self.0.lock();
        let subjects = std::mem::take(&mut reports.unpublished);
        subjects
            .into_iter()
            .filter_map(|subject| Some((subject, reports.latest.get(&subject)?.clone())))
            .collect()
    }

    /// Drops the reports of removed shards.
    pub(crate) fn retain(&self, exists: impl Fn(ShardId) -> bool) {
        self.0.lock().latest.retain(|subject, _| subject.is_none_or(&exists));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deposed_leader_cannot_change_a_report() {
        let (board, shard) = (Board::default(), Some(ShardId(0)));
        let report = |term, index| Progress { term, index: Some(index), ..Progress::default() };
        board.accept(vec![(shard, report(3, 10))]);
        board.accept(vec![(shard, report(2, 99))]);
        board.update(shard, 2, |progress| progress.index = Some(99));
        assert_eq!(board.get(shard), report(3, 10));
    }
}
