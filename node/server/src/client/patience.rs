//! Whether a client has given up on commands that a failed node has delayed. It may have repeated them elsewhere.

use parking_lot::Mutex;
use std::sync::OnceLock;
use weir_env::time::{Duration, Instant};

/// The shortest time after which a client is taken to have timed out.
pub(crate) const TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// When a failed node has last delayed a command.
#[derive(Debug, Default)]
pub(crate) struct LastDelay(Mutex<Option<Instant>>);

impl LastDelay {
    pub(crate) fn note(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    /// Notes a wait for other nodes that began at `began`, if a client can have timed out meanwhile.
    pub(crate) fn note_if_long(&self, began: Instant) {
        if began.elapsed() >= TIMEOUT_MIN {
            self.note();
        }
    }

    fn is_since(&self, since: Instant) -> bool {
        self.0.lock().is_some_and(|at| at >= since)
    }
}

/// The oldest command that a client was waiting for when it timed out.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Awaited {
    pub(crate) since: Instant,
    /// A handler runs it. Handlers call the shards without naming their client.
    pub(crate) is_handler: bool,
}

/// The state of one client.
#[derive(Debug, Default)]
pub(crate) struct Patience {
    pub(crate) last_delay: LastDelay,
    given_up_on: OnceLock<Awaited>,
}

impl Patience {
    pub(crate) fn give_up(&self, awaited: Awaited) {
        self.given_up_on.get_or_init(|| awaited);
    }

    /// `of_handlers` is the last delay of any handler on this node.
    pub(super) fn is_abandoned(&self, of_handlers: &LastDelay) -> bool {
        self.given_up_on.get().is_some_and(|Awaited { since, is_handler }| {
            self.last_delay.is_since(*since) || *is_handler && of_handlers.is_since(*since)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_delay_of_the_awaited_command_counts() {
        let (patience, of_handlers) = (Patience::default(), LastDelay::default());
        patience.last_delay.note();
        weir_env::time::sleep(TIMEOUT_MIN).await;
        patience.give_up(Awaited { since: Instant::now(), is_handler: false });
        of_handlers.note();
        assert!(!patience.is_abandoned(&of_handlers));
        patience.last_delay.note();
        assert!(patience.is_abandoned(&of_handlers));
    }
}
