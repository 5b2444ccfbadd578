//! Limits how much of a forwarded call the leader starts.
//!
//! The replies to a call are sent together, and those of destructive reads must not be dropped. The leader therefore
//! starts only as much of a call as it expects to have room for, and the caller sends the rest again.

use super::Forwarded;
use weir_shard::ShardHandle;
use weir_shard::backlog::FORWARDED_BYTES_MAX;
use weir_stream::{Command, Machine};

/// The limit on the estimated size of the values that one call consumes. It leaves a wide margin for elements that are
/// larger than the average.
const CONSUMED_BYTES_MAX: u64 = 32 << 20;

/// The reply to a command for which [`first_is_oversized`] is true.
pub(super) const OVERSIZED: &str =
    "ERR reply too large to forward between nodes: request less data per command";

/// How many commands of `work` may start. The first always may.
pub(super) fn fitting(shard: &ShardHandle, work: &[Forwarded]) -> usize {
    if !work.iter().skip(1).any(|one| destructive_read(one).is_some()) {
        return work.len();
    }
    let mut total = 0u64;
    let first_beyond = |machine: &Machine| {
        work.iter().position(|one| {
            total =
                total.saturating_add(destructive_read(one).map_or(0, |read| machine.consumed_bytes(read)));
            total > CONSUMED_BYTES_MAX
        })
    };
    shard.machine(first_beyond).map_or(work.len(), |at| at.max(1))
}

/// Whether the first command alone would consume more data than a message between nodes can hold.
pub(super) fn first_is_oversized(shard: &ShardHandle, work: &[Forwarded]) -> bool {
    let Some(read) = work.first().and_then(destructive_read) else { return false };
    shard.machine(|machine| machine.consumed_bytes(read)) > FORWARDED_BYTES_MAX as u64
}

fn destructive_read(work: &Forwarded) -> Option<&Command> {
    match work {
        Forwarded::Write(command, _) if !command.is_append() && command.cost().consumes => Some(command),
        _ => None,
    }
}
