//! Proves that a short guarded transaction will succeed, so that it needs no clone to roll back to.
//!
//! While a clone exists, each write copies the tree nodes above it, and for a stream also its open block and its group's
//! tables. That costs several times as much as the writes of a typical job. The result of this check affects only speed.

use crate::base::canonical_int;
use crate::command::{AddId, BitEdit, Command, HashEdit, Key, Op, Query, SetEdit, Xadd};
use crate::machine::{Machine, Unit};
use crate::stream::Verdict;
use crate::values::Hash;
use crate::write::STRING_MAX;
use smallvec::SmallVec;
use weir_types::EntryId;

/// In a longer transaction, the commands share the cost of the clone.
const COMMANDS_MAX: usize = 16;

/// The writes to one key, in order.
type Writes<'a> = SmallVec<&'a Command, 4>;

impl Machine {
    /// Returns `true` only if no command among `ops` will fail. Each write must name one key, so that keys can be
    /// checked independently, and a read must not name a written key.
    pub(super) fn will_succeed(&self, now_ms: u64, ops: &[Op]) -> bool {
        let Some(Op::Command(guard)) =
            ops.iter().find(|op| op.is_guard()).filter(|_| ops.len() <= COMMANDS_MAX)
        else {
            return false;
        };
        let mut by_key = SmallVec::<(&Key, Writes<'_>), 4>::new();
        for op in ops {
            let Op::Command(command) = op else { continue };
            let mut keys = command.keys();
            let (Some(key), None, true) = (keys.next(), keys.next(), command.database() == guard.database())
            else {
                return false;
            };
            match by_key.iter_mut().find(|(other, _)| *other == key) {
                Some((_, writes)) => writes.push(command.bare()),
                None => by_key.push((key, Writes::from([command.bare()]))),
            }
        }
        let is_written = |key: &Key| by_key.iter().any(|(written, _)| *written == key);
        let reads_succeed = ops.iter().all(|op| match op {
            Op::Command(_) => true,
            // The patterns of SORT read keys that it does not name.
            Op::Query(query) if !matches!(query.inner(), Query::Sort { .. }) => {
                !query.keys().any(is_written) && self.error_of(now_ms, query).is_none()
            }
            Op::Query(_) | Op::Answer(_) => false,
        });
        let state = self.in_database(guard.database());
        reads_succeed && by_key.iter().all(|(key, writes)| state.accepts(now_ms, key, writes))
    }

    fn accepts(&self, now_ms: u64, key: &Key, writes: &[&Command]) -> bool {
        match writes {
            [Command::XsettleNoting { settle, notes }, ..] if self.check_notes(settle, notes).is_err() => {
                false
            }
            [Command::Xsettle(guard) | Command::XsettleNoting { settle: guard, .. }, appends @ ..] => {
                self.check_guard(guard, now_ms) == Ok(Verdict::Ok)
                    && (appends.is_empty() || self.accepts_appends(key, appends))
            }
            [Command::Xadd(_), ..] => self.accepts_appends(key, writes),
            // Rehearsing these would copy the whole bitmap.
            [Command::EditBits { .. }, ..] => {
                self.string(key).is_ok() && writes.iter().all(|write| sets_bits(write))
            }
            [Command::EditHash { edit: HashEdit::Increment { field, by }, .. }] => {
                self.keyspace.collection::<Hash>(key).is_ok_and(|hash| {
                    let old = hash.as_ref().and_then(|hash| hash.get(field));
                    old.is_none_or(|old| {
                        canonical_int(old.value).and_then(|old| old.checked_add(*by)).is_some()
                    })
                })
            }
            _ => {
                writes.iter().all(|write| depends_only_on_its_key(write))
                    && self.rehearse(now_ms, key, writes)
            }
        }
    }

    fn accepts_appends(&self, key: &Key, writes: &[&Command]) -> bool {
        let Ok(stream) = self.keyspace.stream(key) else { return false };
        let last = stream.map_or(EntryId::MIN, |stream| stream.entries.last_id);
        // Any write to a stream with job records may append the jobs that it releases.
        let is_alone = writes.len() == 1 && stream.is_none_or(|stream| stream.records().is_none());
        let is_valid = |add: &Xadd| {
            let has_id = match add.id {
                AddId::Auto => last.ms < u64::MAX,
                AddId::AutoSeq(ms) => is_alone && EntryId::new(ms, u64::MAX) > last,
                AddId::Given(id) => is_alone && id > last,
                AddId::Once(_) => false,
            };
            has_id && !add.fields.is_empty() && add.fields.len().is_multiple_of(2)
        };
        writes.iter().all(|write| matches!(write, Command::Xadd(add) if is_valid(add)))
    }

    /// Runs the writes on a machine that has only their key.
    fn rehearse(&self, now_ms: u64, key: &Key, writes: &[&Command]) -> bool {
        let (owned, transfers) = (self.owned.clone(), self.transfers.clone());
        let mut scratch = Machine { keyspace: Default::default(), owned, transfers, ..*self };
        if let Some(item) = self.keyspace.get(key) {
            scratch.keyspace.put_item(item.clone());
        }
        let mut unit = Unit::new(now_ms, None, true);
        writes.iter().all(|write| scratch.execute(&mut unit, write).is_ok())
    }
}

fn sets_bits(write: &Command) -> bool {
    matches!(write, Command::EditBits { edit: edit @ (BitEdit::Set { .. } | BitEdit::Fields(_)), .. } if edit.padded_len() <= STRING_MAX)
}

/// Whether the outcome of a write to one key follows from that key's value and the time.
fn depends_only_on_its_key(write: &Command) -> bool {
    match write {
        Command::EditSet { edit, .. } => !matches!(edit, SetEdit::Pop { .. }),
        Command::Set(_)
        | Command::Del { .. }
        | Command::Expire { .. }
        | Command::EditString { .. }
        | Command::EditHash { .. }
        | Command::EditList { .. }
        | Command::EditSortedSet { .. } => true,
        _ => false,
    }
}
