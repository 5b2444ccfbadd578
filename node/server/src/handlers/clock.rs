//! The warning of `WEIR STATUS` about cluster time.

use crate::node::Node;
use weir_admin::{Status, Warning};

/// A greater difference between cluster time and the wall clocks is reported. `ops/alerts.yml` has the same limit.
const OFFSET_MS_MAX: u64 = 5000;

/// Adds a warning if cluster time is far from the wall clocks.
pub(super) fn add_to_status(node: &Node, mut status: Status) -> Status {
    let offset_ms = node.stamp_clock.time_offset_ms();
    if offset_ms.unsigned_abs() <= OFFSET_MS_MAX {
        return status;
    }
    let (seconds, is_ahead) = (offset_ms.unsigned_abs() / 1000, offset_ms > 0);
    let (direction, effect) = if is_ahead { ("ahead of", "early") } else { ("behind", "late") };
    let message = format!(
        "cluster time is {seconds} s {direction} the nodes' clocks, so absolute times such as EXAT are reached that \
         much too {effect}: check the clocks, use relative times such as EX, and follow \"Cluster time differs from \
         the clocks\" in docs/failures.md"
    );
    status.warnings.push(Warning { code: "cluster-time-offset".to_owned(), message });
    // A key that expires early is lost.
    status.healthy &= !is_ahead;
    status
}
