//! Bugs in which a snapshot omits a part of the state.

use super::apply::delivery;
use super::inspect::{has_counter, released, timer_tokens};
use weir_env::planted::{Bug, planted};
use weir_stream::delivery::DeliveryCommand;
use weir_stream::{Command, GroupChange, GroupStart, Machine, Stamp};

/// Removes from a restored state machine the part that the planted bug omits from snapshots. Does nothing
/// without such a bug.
pub(crate) fn drop_omitted_state(machine: &mut Machine) {
    if !cfg!(debug_assertions) {
        return;
    }
    let stamp = Stamp { now_ms: machine.last_stamp_ms() };
    for (key, stats) in machine.stream_stats(0, None, usize::MAX) {
        if planted(Bug::SnapshotWithoutDedup) && has_counter(machine, &key, "iids-tracked") {
            // Changing the deduplication window twice discards the stream's deduplication records.
            for seconds in [101, 100] {
                let command = Command::Xcfgset { key: key.clone(), duration_s: Some(seconds), maxsize: None };
                machine.apply(stamp, &command, false);
            }
        }
        if planted(Bug::SnapshotWithoutTimers) {
            for token in timer_tokens(machine, &key) {
                machine.apply(stamp, &delivery(DeliveryCommand::Cancel { key: key.clone(), token }), false);
            }
        }
        for group in stats.groups.iter().filter(|_| planted(Bug::SnapshotWithoutReleased)) {
            let ids = released(machine, &key, &group.name);
            machine.apply(stamp, &Command::Xack { key: key.clone(), group: group.name.clone(), ids }, false);
        }
        for group in stats.groups.into_iter().filter(|_| planted(Bug::SnapshotWithoutPending)) {
            let at = GroupStart::Id(group.last_delivered_id);
            let again = GroupChange::Create { at, mkstream: false, entries_read: None };
            for change in [GroupChange::Destroy, again] {
                let command = Command::Xgroup { key: key.clone(), group: group.name.clone(), change };
                machine.apply(stamp, &command, false);
            }
        }
    }
}
