//! Whether a client has given up on commands that a failed node has delayed. It may have repeated them elsewhere.

use super::Client;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use weir_env::time::{Duration, Instant};

/// The shortest time after which a client is taken to have timed out.
pub(crate) const TIMEOUT_MIN: Duration = Duration::from_millis(100);

tokio::task_local! {
    /// The client whose command is being polled. Handlers call other nodes without naming it.
    pub(crate) static CLIENT: Arc<Client>;
}

/// The state of one client.
#[derive(Debug, Default)]
pub(crate) struct Patience {
    /// When a failed node has last delayed one of its commands.
    delayed_at: Mutex<Option<Instant>>,
    /// If it has timed out: when the oldest command that it was waiting for had started.
    given_up_on: OnceLock<Instant>,
}

impl Patience {
    /// Notes that a failed node has kept a command waiting since `began`. A wait that no client times out on does not count.
    pub(crate) fn note_wait(&self, began: Instant) {
        if began.elapsed() >= TIMEOUT_MIN {
            *self.delayed_at.lock() = Some(Instant::now());
        }
    }

    /// Notes that the client has closed its connection while it was waiting for a command that had `started` at that time.
    pub(crate) fn note_close(&self, started: Instant) {
        if started.elapsed() >= TIMEOUT_MIN {
            self.given_up_on.get_or_init(|| started);
        }
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.given_up_on.get().is_some_and(|started| self.delayed_at.lock().is_some_and(|at| at >= *started))
    }
}

/// [`Patience::note_wait`] for the current [`CLIENT`], if there is one. Returns whether it has abandoned its commands.
pub(crate) fn note_wait(began: Instant) -> bool {
    let note = |client: &Arc<Client>| {
        client.patience.note_wait(began);
        client.patience.is_abandoned()
    };
    CLIENT.try_with(note).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_env::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn only_a_long_wait_of_the_command_that_timed_out_counts() {
        let (patience, earlier) = (Patience::default(), Instant::now());
        sleep(TIMEOUT_MIN).await;
        patience.note_wait(earlier);
        patience.note_close(Instant::now());
        assert!(!patience.is_abandoned(), "it closed without waiting");
        sleep(TIMEOUT_MIN).await;
        let started = Instant::now();
        sleep(TIMEOUT_MIN).await;
        patience.note_close(started);
        patience.note_wait(Instant::now());
        assert!(!patience.is_abandoned(), "one wait was earlier, and the other short");
        patience.note_wait(started);
        assert!(patience.is_abandoned());
    }
}
