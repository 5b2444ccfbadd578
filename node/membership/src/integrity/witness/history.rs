//! A node's record of its own runs, against which it checks the WAL positions that peers have seen.

use serde::{Deserialize, Serialize};

/// Older runs are forgotten, which only makes the check less sensitive.
const RUNS_MAX: usize = 32;

/// A segment number and an offset.
pub(super) type WalPosition = (u64, u64);

/// A WAL position that was on disk during one run of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    /// The ID of the run, chosen at random each time the node starts.
    pub(super) run: u64,
    pub(super) position: WalPosition,
}

/// The position at which the WAL ended at each start of the node, oldest first. A run must be stored here
/// before any peer receives a mark from it.
///
/// Keeping only the last start would not be enough: after a few restarts, the WAL of an old copy can grow
/// past the positions that it lost, which would hide the rollback.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History(Vec<Mark>);

impl History {
    pub(super) fn begin(&mut self, start: Mark) {
        self.0.push(start);
        self.0.drain(..self.0.len().saturating_sub(RUNS_MAX));
    }

    /// Whether `seen` is a position that this directory never reached, which proves a rollback. The WAL is
    /// currently synced up to `synced`.
    pub(super) fn contradicts(&self, seen: Mark, synced: WalPosition) -> bool {
        // An unknown run is legitimate only if it came before all known ones.
        let next_run = self.0.iter().position(|start| start.run == seen.run).map_or(0, |at| at + 1);
        seen.position > self.0.get(next_run).map_or(synced, |start| start.position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(run: u64, segment: u64, offset: u64) -> Mark {
        Mark { run, position: (segment, offset) }
    }

    #[test]
    fn a_mark_is_checked_against_the_end_of_its_own_run() {
        let history = History(vec![mark(7, 1, 100), mark(8, 2, 500), mark(9, 3, 200)]);
        let rolled_back = |seen| history.contradicts(seen, (4, 300));
        assert!(!rolled_back(mark(7, 2, 500)));
        assert!(rolled_back(mark(7, 2, 508)), "copied while running, and restarted twice since");
        assert!(rolled_back(mark(55, 3, 100)), "copied while stopped, so a whole run is missing");
        assert!(!rolled_back(mark(9, 4, 300)));
        assert!(rolled_back(mark(9, 4, 308)), "a virtual machine was restored with its memory");
    }

    #[test]
    fn forgotten_runs_are_not_rollbacks() {
        let mut history = History::default();
        (1..=100).for_each(|run| history.begin(mark(run, run - 1, 900)));
        assert_eq!(history.0.len(), RUNS_MAX);
        assert!((1..=100).all(|run| !history.contradicts(mark(run, run, 900), (100, 900))));
    }
}
