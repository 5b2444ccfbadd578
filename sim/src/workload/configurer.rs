//! Changes a setting for all nodes through plain ports, a few times early in the run, so that nodes restart afterwards.

use weir_checker::reply::Fate;

use super::{BLOCK_ENTRIES_MAX, Worker, words};
use crate::{invariants::settings_converge::SETTING, world::pick};

/// Above the setting's default.
const FIRST_VALUE: u64 = 1000;

pub(super) async fn run(mut me: Worker) {
    me.client.set_plain();
    let last = FIRST_VALUE + pick(me.client.rng(), &[0, 1, 3, 20]);
    for value in FIRST_VALUE..=last {
        if !me.again().await {
            return;
        }
        // Stream commands carry the other two through the log, while the nodes disagree about them for a moment.
        let (number, entries) =
            (value.to_string(), (2 + value as usize % (BLOCK_ENTRIES_MAX - 1)).to_string());
        let command = words(&[
            "CONFIG",
            "SET",
            SETTING,
            &number,
            "stream-idmp-maxsize",
            &number,
            "stream-node-max-entries",
            &entries,
        ]);
        // The key only selects the node.
        let fate = me.client.attempt(&value.to_string(), &command).await;
        me.stage.trace.line(&me.name, format_args!("{} > {fate:?}", command.join(" ")));
        let mut changes = me.stage.setting_changes.borrow_mut();
        match fate {
            Fate::Done(_) => changes.acknowledged = Some(value),
            Fate::Unknown(_) => changes.unknown.push(value),
            Fate::Refused(_) | Fate::Unreachable => {}
        }
    }
}
