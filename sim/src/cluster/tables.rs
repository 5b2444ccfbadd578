//! Validates the states of the replicas, for [`tables_agree`].

use std::time::Duration;

use weir_checker::check::Violation;

use super::Cluster;
use crate::invariants::tables_agree;

/// Whose turn it is, and since when.
#[derive(Default)]
pub(super) struct Turn {
    node: usize,
    since: Duration,
}

impl Cluster {
    /// Validates the replicas of one node, if that is due. The nodes take turns, because their states are mostly equal.
    pub(super) fn watch_tables(&mut self) -> Result<(), Violation> {
        let now = self.world.now();
        let Some(turn) = self.validation.as_mut().filter(|turn| now >= turn.since + self.compare_every)
        else {
            return Ok(());
        };
        let index = turn.node;
        *turn = Turn { node: (index + 1) % self.machines.len(), since: now };
        let Some(node) = self.node(index) else { return Ok(()) };
        for replica in node.shards.all() {
            let name = &self.world.nodes[index].name;
            let checked = replica.machine(|state| tables_agree::check(name, replica.id().0, state));
            checked.map_err(|text| self.violation(tables_agree::NAME, text))?;
        }
        Ok(())
    }

    /// A planted bug must be detected by its effect on clients, which a validation could preempt.
    pub(crate) fn stop_validating(&mut self) {
        self.validation = None;
    }
}
