//! Holds a lane's commands until its connection has found out whether the client still waits for them.
//!
//! That is necessary after a stall of this node (`client/stalls.rs`), and after a failed leader has delayed them as long.

use super::{Item, RETRY_PAUSE};
use crate::client::Client;
use crate::client::stalls::STALL_MIN;
use weir_env::time::{Instant, sleep};

/// Whether the client may have timed out on `items` after `since`. A blocking command ends with its connection anyway.
pub(super) fn is_long(since: Instant, items: &[Item]) -> bool {
    since.elapsed() >= STALL_MIN && items.iter().any(|item| item.work.blocks_until().is_none())
}

/// Waits until no check is outstanding, or the connection has closed.
pub(super) async fn await_check(client: &Client, items: &[Item]) {
    while client.awaits_check() && items.iter().any(|item| !item.done.is_closed()) {
        sleep(RETRY_PAUSE).await;
    }
}
