//! Predicts whether a write fits `maxmemory`. The setting differs between nodes, so a leader checks it before it
//! proposes the write, and apply never does.

use crate::command::{Command, Element, Growth, Stamp};
use crate::machine::Machine;
use weir_types::Database;

/// A transaction or script that starts below `maxmemory` may continue to run amplifying writes until memory
/// is this far above `maxmemory`. This allowance is called the overdraft.
const OVERDRAFT_BYTES: u64 = 16 << 20;

/// A node's `maxmemory`, as one of its shards sees it.
#[derive(Debug, Clone, Copy)]
pub struct MemoryLimit {
    /// `maxmemory`.
    pub bytes_max: u64,
    /// The pinned data of the node's other shards.
    pub bytes_elsewhere: u64,
    /// Whether sealed stream blocks can be evicted to disk, in which case they do not count toward the limit.
    pub evicts: bool,
}

/// An estimate of the memory that the amplifying writes of a command add. It errs on the high side.
#[derive(Debug, Clone, Copy, Default)]
pub struct Forecast {
    /// The estimated bytes of all those writes together.
    pub bytes: u64,
    /// The largest value that the command or an earlier one may have made.
    pub value_bytes_max: u64,
    /// The part of `bytes` that is added before the last such write starts. Only this part can exceed the
    /// overdraft.
    refusable_bytes: u64,
}

impl Forecast {
    /// Whether [`MemoryLimit::is_overdrawn_by`] could be true when `room` bytes are left.
    pub fn may_overdraw(&self, room: u64) -> bool {
        self.refusable_bytes > room.saturating_add(OVERDRAFT_BYTES)
    }
}

impl MemoryLimit {
    /// Returns the bytes left below `maxmemory` if the shard has this state, or `None` if it is above the
    /// limit.
    pub fn room(&self, machine: &Machine) -> Option<u64> {
        self.bytes_max.checked_sub(self.used_bytes(machine))
    }

    /// The node's data that counts toward `maxmemory` if the shard has this state.
    pub(super) fn used_bytes(&self, machine: &Machine) -> u64 {
        let stats = machine.stats();
        self.bytes_elsewhere + stats.memory_bytes - if self.evicts { stats.sealed_bytes } else { 0 }
    }

    /// Whether `command` must be refused for lack of memory. That is so if one of its amplifying writes would
    /// start beyond the overdraft, or if a SORT would end beyond it or would alone exceed `maxmemory`.
    ///
    /// The check runs the preceding writes on a clone, and so may take long.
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
