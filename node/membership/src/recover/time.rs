//! Continues the time of a cluster that is, or has been, a standby. Its wall clocks may be far from that time.

use std::collections::BTreeMap;
use weir_cluster::ShardId;
use weir_stream::Machine;
use weir_stream::transfer::ClockStart;

/// The start of the recovered cluster's clock. `mapped` is the one in the old map.
///
/// It is derived from the data alone, because the recovery may run on another machine than the node.
pub(super) fn clock_start(mapped: ClockStart, states: &BTreeMap<ShardId, Machine>) -> ClockStart {
    // The surviving map may be older than the shards.
    let last = states
        .values()
        .map(Machine::clock_start)
        .fold(mapped, |last, logged| if logged.epoch > last.epoch { logged } else { last });
    // Skip the shards that have not logged the last promotion yet. That promotion already accounts for their
    // time.
    let current = || states.values().filter(|state| state.clock_start().epoch >= last.epoch);
    let rounds = current().flat_map(Machine::provenance).map(|(_, round)| round);
    let start = match rounds.max_by_key(|round| round.primary_ms) {
        Some(round) => ClockStart {
            epoch: 0,
            time_ms: round.primary_ms,
            wall_ms: round.asked_ms,
            log_ms: last.log_time_ms(round.received_ms),
        },
        None if last.epoch == 0 => return last,
        None => last.advanced_to(current().map(Machine::last_stamp_ms).max().unwrap_or(0)),
    };
    ClockStart { epoch: last.epoch + 1, ..start }
}
