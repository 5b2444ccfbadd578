//! Proves that a short guarded transaction will succeed, so that it needs no clone to roll back to.
//!
//! While a clone exists, each write copies the tree nodes above it, and for a stream also its open block and its group's
//! tables. That costs several times as much as the writes of a typical job. The result of this check affects only speed.

use crate::command::{AddId, Command, Key, Op, SetEdit};
use crate::machine::{Machine, Unit};
use crate::stream::Verdict;
use smallvec::SmallVec;

/// In a longer transaction, the commands share the cost of the clone.
const COMMANDS_MAX: usize = 16;

impl Machine {
    /// Returns `true` only if no command among `ops` will fail. Guards and appends are checked directly. Writes to
    /// other types run first on a machine that has only their keys.
    pub(super) fn will_succeed(&self, now_ms: u64, ops: &[Op]) -> bool {
        let Some(Op::Command(first)) = ops.first().filter(|_| ops.len() <= COMMANDS_MAX) else {
            return false;
        };
        let state = self.in_database(first.database());
        let (owned, transfers) = (self.owned.clone(), self.transfers.clone());
        let mut scratch = Machine { keyspace: Default::default(), owned, transfers, ..*self };
        let mut unit = Unit::new(now_ms, None, true);
        let (mut streams, mut copied) = (SmallVec::<[&Key; 4]>::new(), SmallVec::<[&Key; 4]>::new());
        for op in ops {
            let Op::Command(command) = op else { return false };
            let succeeds = match command.bare() {
                _ if command.database() != first.database() => false,
                Command::Xsettle(guard) if !streams.contains(&&guard.key) => {
                    streams.push(&guard.key);
                    state.require_receipts().is_ok() && state.check_guard(guard, now_ms) == Verdict::Ok
                }
                Command::Xadd(add)
                    if add.id == AddId::Auto
                        && !add.fields.is_empty()
                        && add.fields.len().is_multiple_of(2) =>
                {
                    streams.push(&add.key);
                    let stream = state.keyspace.stream(&add.key);
                    stream
                        .is_ok_and(|stream| stream.is_none_or(|stream| stream.entries.last_id.ms < u64::MAX))
                }
                write if depends_only_on_its_keys(write) => {
                    for key in write.keys() {
                        if !copied.contains(&key) {
                            copied.push(key);
                            state.keyspace.get(key).map(|item| scratch.keyspace.put_item(item.clone()));
                        }
                    }
                    scratch.execute(&mut unit, write).is_ok()
                }
                _ => false,
            };
            if !succeeds {
                return false;
            }
        }
        !streams.iter().any(|key| copied.contains(key))
    }
}

/// Whether a write names one key, and its outcome follows from that key's value and the time.
fn depends_only_on_its_keys(write: &Command) -> bool {
    let is_deterministic = match write {
        Command::EditSet { edit, .. } => !matches!(edit, SetEdit::Pop { .. }),
        Command::Set(_)
        | Command::Del { .. }
        | Command::Expire { .. }
        | Command::EditString { .. }
        | Command::EditHash { .. }
        | Command::EditList { .. }
        | Command::EditSortedSet { .. } => true,
        _ => false,
    };
    is_deterministic && write.keys().nth(1).is_none()
}
