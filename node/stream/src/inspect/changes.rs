//! Finds the keys that a command changes, by comparing their versions before and after it.

use crate::base::SlotSet;
use crate::command::{Command, Key, Touch};
use crate::machine::{Effect, Machine, Outcome};
use alloc::vec::Vec;
use core::ops::ControlFlow;
use weir_types::Database;

/// The state, before a command, of everything that it may change.
pub struct Baseline {
    keys: Vec<Touched>,
    /// For a command that changes keys without naming them.
    whole: Option<(SlotSet, Vec<(Database, u64)>)>,
}

/// A key that a command uses.
pub struct Touched {
    /// Its name.
    pub key: Key,
    /// Whether it had expired, in whole or in part.
    pub was_due: bool,
    /// Whether the command has changed it.
    pub changed: bool,
    database: Database,
    version: u64,
}

impl Machine {
    /// Call this before applying `command` at `now_ms`.
    pub fn baseline(&self, now_ms: u64, command: &Command) -> Baseline {
        let mut keys = Vec::new();
        let _ = command.visit(Database::ZERO, &mut |touch| {
            if let Touch::Key(database, key) = touch {
                let was_due = self.is_due_in(database, key, now_ms.max(self.last_stamp_ms));
                let version = self.version_in(database, key);
                keys.push(Touched { key: key.clone(), was_due, changed: false, database, version });
            }
            ControlFlow::Continue(())
        });
        let names_keys = !matches!(command.inner(), Command::Transfer(_) | Command::SetOwnedSlots { .. });
        Baseline { keys, whole: (!names_keys).then(|| self.outline()) }
    }

    /// The keys that the command has used, or `None` if any key may have changed or moved.
    pub fn touched_since(&self, mut baseline: Baseline, outcome: &Outcome) -> Option<Vec<Touched>> {
        if outcome.effects.iter().any(|effect| matches!(effect, Effect::WakeAll))
            || baseline.whole.is_some_and(|before| before != self.outline())
        {
            return None;
        }
        for touched in &mut baseline.keys {
            touched.changed = self.version_in(touched.database, &touched.key) != touched.version;
        }
        Some(baseline.keys)
    }

    fn version_in(&self, database: Database, key: &[u8]) -> u64 {
        self.keyspace.database(database).map_or(0, |keys| keys.state_of(key))
    }

    fn outline(&self) -> (SlotSet, Vec<(Database, u64)>) {
        let databases = self.keyspace.in_use().map(|(database, keys)| (database, keys.fingerprint()));
        (self.owned.clone(), databases.collect())
    }
}
