//! Predicts whether a write fits `maxmemory`. The setting differs between nodes, so a leader checks it before it
//! proposes the write, and apply never does.

use crate::command::{Command, Element, Growth, Stamp};
use crate::machine::Machine;
use weir_types::Database;

/// A transaction or script that starts below `maxmemory` may go on with amplifying writes until it is this far above.
const OVERDRAFT_BYTES: u64 = 16 << 20;

/// A node's `maxmemory`, as one of its shards sees it.
#[derive(Debug, Clone, Copy)]
pub struct MemoryLimit {
    /// `maxmemory`.
    pub bytes_max: u64,
    /// The pinned data of the node's other shards.
    pub bytes_elsewhere: u64,
    /// Sealed stream blocks can be evicted, and so do not count.
    pub evicts: bool,
}

/// An estimate of the memory that the amplifying writes of a command add. It errs on the high side.
#[derive(Debug, Clone, Copy, Default)]
pub struct Forecast {
    /// Of all those writes.
    pub bytes: u64,
    /// The largest value that the command or an earlier one may have made.
    pub value_bytes_max: u64,
    /// The part of `bytes` that counts toward the overdraft.
    refusable_bytes: u64,
}

impl Forecast {
    /// Whether [`MemoryLimit::is_overdrawn_by`] could be true with so much room left.
    pub fn may_overdraw(&self, room: u64) -> bool {
        self.refusable_bytes > room.saturating_add(OVERDRAFT_BYTES)
    }
}

impl MemoryLimit {
    /// The bytes left if the shard has this state. `None` above the limit.
    pub fn room(&self, machine: &Machine) -> Option<u64> {
        let stats = machine.stats();
        let pinned = stats.memory_bytes - if self.evicts { stats.sealed_bytes } else { 0 };
        self.bytes_max.checked_sub(self.bytes_elsewhere + pinned)
    }

    /// Whether an amplifying write within `command` would start beyond the overdraft, or a SORT end there or
    /// alone exceed `maxmemory`. Runs the writes before it on a clone, and so may take long.
    pub fn is_overdrawn_by(&self, command: &Command, machine: &Machine) -> bool {
        let leaves = command.writes();
        let Some(last) = leaves.iter().rposition(|(_, leaf)| leaf.bare().own_cost().amplifies()) else {
            return false;
        };
        let mut machine = machine.clone();
        for &(database, leaf) in &leaves[..last] {
            if self.refuses(database, leaf.bare(), &machine) {
                return true;
            }
            machine.apply(
                Stamp { now_ms: machine.last_stamp_ms() },
                &leaf.clone().in_database(database),
                false,
            );
        }
        self.refuses(leaves[last].0, leaves[last].1.bare(), &machine)
    }

    /// Whether one write in the middle of a transaction or script goes beyond the overdraft.
    pub(crate) fn refuses(&self, database: Database, leaf: &Command, machine: &Machine) -> bool {
        let extended = MemoryLimit { bytes_max: self.bytes_max.saturating_add(OVERDRAFT_BYTES), ..*self };
        leaf.own_cost().amplifies()
            && extended.room(machine).is_none_or(|room| {
                let Command::Sort { from, sort, .. } = leaf else { return false };
                let room = usize::try_from(room.min(self.bytes_max)).unwrap_or(usize::MAX);
                sort.copies_values() && machine.in_database(database).sort_exceeds(from, sort, room)
            })
    }
}

impl Machine {
    /// Estimates the growth of `command`. Writes that are not applied yet may make values of up to `value_bytes_max`.
    pub fn forecast(&self, command: &Command, value_bytes_max: u64) -> Forecast {
        let mut forecast = Forecast { value_bytes_max, ..Forecast::default() };
        command.walk(&mut |element, context| {
            let Element::Command(leaf) = element else { return };
            let keys = self.keyspace.database(context.database);
            let stored = || leaf.keys().filter_map(|key| keys?.memory_of(key)).sum::<u64>();
            let cost = leaf.own_cost();
            let bytes = match cost.growth {
                Growth::None => return,
                Growth::Arguments => {
                    forecast.value_bytes_max = forecast.value_bytes_max.saturating_add(cost.weight as u64);
                    return;
                }
                Growth::Value(bytes) => bytes.saturating_sub(stored()),
                Growth::Derived => stored().max(forecast.value_bytes_max),
            };
            if matches!(leaf, Command::Sort { sort, .. } if sort.copies_values()) {
                forecast.bytes = u64::MAX;
            }
            forecast.refusable_bytes = forecast.bytes;
            forecast.bytes = forecast.bytes.saturating_add(bytes);
            forecast.value_bytes_max = forecast.value_bytes_max.max(bytes);
        });
        forecast
    }
}
