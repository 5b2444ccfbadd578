//! The recent commands of a shard.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most slots that are listed.
const BUSIEST_MAX: usize = 8;

/// The commands that a shard has received in the last few seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    /// Each command of a transaction counts, and a script counts once.
    pub commands_per_second: u64,
    /// The slots with the most commands, busiest first.
    pub busiest: Vec<SlotTraffic>,
}

/// The commands of one slot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotTraffic {
    /// The slot.
    pub slot: u16,
    /// The database from 1 to 15 whose home slot it is. Its commands are included.
    pub database: Option<u8>,
    /// Its part of [`Traffic::commands_per_second`].
    pub commands_per_second: u64,
}

impl Traffic {
    /// Keeps the busiest of `slots`, and adds up those that occur several times.
    pub fn new(commands_per_second: u64, slots: impl IntoIterator<Item = SlotTraffic>) -> Traffic {
        let mut sums = BTreeMap::new();
        for one in slots.into_iter().filter(|one| one.commands_per_second > 0) {
            let sum = sums.entry(one.slot).or_insert(SlotTraffic { commands_per_second: 0, ..one });
            sum.commands_per_second += one.commands_per_second;
        }
        let mut busiest = Vec::from_iter(sums.into_values());
        busiest.sort_by_key(|one| std::cmp::Reverse(one.commands_per_second));
        busiest.truncate(BUSIEST_MAX);
        Traffic { commands_per_second, busiest }
    }
}
