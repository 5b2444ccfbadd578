//! Guards against a jump of the monotonic clock, for example after a virtual machine has migrated.
//!
//! A node reads its clock at least every second. After a much longer *gap*, it cannot tell by itself whether it was paused
//! or its clock has jumped. Its cluster time therefore stands still, and it does not serve, until a peer has replied.

use std::time::Duration;

/// A shorter interval between two readings of the monotonic clock is always believed.
pub(super) const GAP_MIN: Duration = Duration::from_secs(5);
/// A gap is believed if no peer replies within this time.
const REPLY_WAIT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Gap {
    /// Whether there is a peer to ask.
    pub(super) has_witness: bool,
    /// When the current gap was noticed.
    pub(super) noticed_at: Option<Duration>,
}

impl Gap {
    /// Whether the time from `last` to `now` must not be counted yet.
    pub(super) fn is_unconfirmed(&mut self, last: Duration, now: Duration) -> bool {
        self.has_witness && now > last + GAP_MIN && now < *self.noticed_at.get_or_insert(now) + REPLY_WAIT
    }
}
