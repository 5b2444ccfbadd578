//! MEMORY DOCTOR, which explains what uses this node's memory and suggests remedies.

use super::info;
use crate::node::Node;
use weir_stream::{Database, Ghosts, Machine};

/// Less data than this cannot be distinguished from the overhead of the process.
const DATA_BYTES_MIN: u64 = 5 << 20;
/// The most consumer groups that the report names.
const NAMED_MAX: usize = 10;

/// Returns the report, with one finding per line.
pub fn memory(node: &Node) -> String {
    let data = node.shards.data_bytes();
    let mut advice = ghosts(node);
    if data >= DATA_BYTES_MIN {
        advice.extend(of_process(node, data).map(str::to_owned));
    }
    match advice.is_empty() {
        true if data < DATA_BYTES_MIN => {
            "This node holds too little data to tell anything about its memory.\n".to_owned()
        }
        true => "Nothing is wrong with the memory of this node.\n".to_owned(),
        false => advice.join("\n") + "\n",
    }
}

fn of_process(node: &Node, data: u64) -> impl Iterator<Item = &'static str> {
    let resident = info::resident_bytes(node).unwrap_or(data);
    let max = node.settings.maxmemory.get() as u64;
    let total = info::memory_total(node).unwrap_or(u64::MAX);
    let near_max = (max > 0 && node.shards.charged_bytes() >= max - max / 10)
        .then_some("Data is within a tenth of maxmemory: writes that add will be answered -OOM.");
    let no_max = (max == 0 && resident >= total / 2).then_some(
        "Half of the machine's memory is used and maxmemory is not set: set it before the system runs out.",
    );
    let overhead = (resident > 4 * data).then_some(
        "The process needs four times what its data needs: look at wal-cache-bytes and at slow clients (omem in CLIENT LIST).",
    );
    [near_max, no_max, overhead].into_iter().flatten()
}

/// Describes the groups that have pending entries which are no longer in their stream. Reads clones, so that it holds
/// no shard's lock for long.
fn ghosts(node: &Node) -> Vec<String> {
    let clones = node.shards.all().into_iter().map(|shard| shard.machine(Machine::clone));
    let mut all = Vec::new();
    for machine in clones {
        for (database, _) in machine.stats_by_database() {
            all.extend(machine.in_database(database).ghosts().into_iter().map(|ghosts| (database, ghosts)));
        }
    }
    all.sort_by_key(|(_, ghosts)| std::cmp::Reverse(ghosts.gone));
    all.iter().take(NAMED_MAX).map(describe).collect()
}

fn describe((database, Ghosts { key, group, pending, gone }): &(Database, Ghosts)) -> String {
    let place = if *database == Database::ZERO { String::new() } else { format!(" in database {database}") };
    let (key, group) = (String::from_utf8_lossy(key), String::from_utf8_lossy(group));
    format!(
        "Stream '{key}'{place}, group '{group}': {gone} of {pending} pending entries have left the stream. They were \
         trimmed or deleted before they were acknowledged, and no consumer can finish them: more consumers do not help. \
         XAUTOCLAIM takes them out of the list; then keep more of the stream, or acknowledge sooner."
    )
}
