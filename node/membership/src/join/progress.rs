//! Logs what a starting node is waiting for, without flooding the log.

use std::time::Duration;
use weir_env::time::Instant;

/// Shorter waits are normal when nodes start together.
const FIRST_AFTER: Duration = Duration::from_secs(1);
const REPEAT_AFTER: Duration = Duration::from_secs(5);

pub(crate) struct Progress {
    due: Instant,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Progress { due: Instant::now() + FIRST_AFTER }
    }

    /// Logs `message` if a report is due. Control characters are replaced, because the message may quote a
    /// peer.
    pub(crate) fn report(&mut self, message: &str) {
        if Instant::now() >= self.due {
            self.due = Instant::now() + REPEAT_AFTER;
            tracing::info!(target: "weir_join::progress", "{}", message.replace(char::is_control, " "));
        }
    }
}
