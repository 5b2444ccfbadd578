//! The right to buffer input beyond the limits, which the check after a stall may need (`stalls.rs`).
//!
//! A few connections have it at a time, until their input has run. One whose input does not run has to give it up if others wait.

use super::stalls::UNREAD_BYTES_MAX;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use weir_env::BoxFuture;
use weir_env::mark;
use weir_env::time::{Instant, Sleep, sleep};

/// The number of turns. Each allows [`UNREAD_BYTES_MAX`] more than a connection has already received.
const TURNS: usize = 4;
/// While other connections wait for a turn, a holder must run this much of its input in each [`PERIOD`].
const PROGRESS_BYTES_MIN: u64 = 1 << 20;
const PERIOD: Duration = Duration::from_secs(5);

/// The turns of one node.
#[derive(Debug)]
pub(crate) struct Overdrafts {
    turns: Arc<Semaphore>,
    /// Each waiting connection holds a clone.
    waiting: Arc<()>,
}

impl Default for Overdrafts {
    fn default() -> Overdrafts {
        Overdrafts { turns: Arc::new(Semaphore::new(TURNS)), waiting: Arc::default() }
    }
}

impl Overdrafts {
    /// Waits for a turn, for a connection that has `buffered_bytes` of input, including that in its socket.
    pub(crate) fn wait(&self, buffered_bytes: usize) -> BoxFuture<'static, Overdraft> {
        let (turns, waiting) = (self.turns.clone(), self.waiting.clone());
        Box::pin(async move {
            let Ok(turns) = turns.acquire_owned().await else {
                unreachable!("the semaphore is never closed")
            };
            drop(waiting);
            Overdraft { turns, bytes_max: buffered_bytes + UNREAD_BYTES_MAX, period: None }
        })
    }

    /// Adds a turn to `held` if one is free. A holder must not wait, because the other holders might be waiting too.
    pub(crate) fn extend(&self, held: &mut Overdraft) -> bool {
        let Ok(turn) = self.turns.clone().try_acquire_owned() else { return false };
        held.turns.merge(turn);
        held.bytes_max += UNREAD_BYTES_MAX;
        true
    }

    /// Whether `held` has to be given up. If not, the task is woken when that may change. `decoded_bytes` is the connection's
    /// progress through its input.
    pub(crate) fn recalls(&self, held: &mut Overdraft, decoded_bytes: u64, cx: &mut Context<'_>) -> bool {
        let (start_bytes, end) = held.period.get_or_insert_with(|| (decoded_bytes, Box::pin(sleep(PERIOD))));
        while end.as_mut().poll(cx).is_ready() {
            if decoded_bytes < *start_bytes + PROGRESS_BYTES_MIN && Arc::strong_count(&self.waiting) > 1 {
                mark!("overdraft is recalled");
                return true;
            }
            *start_bytes = decoded_bytes;
            end.as_mut().reset(Instant::now() + PERIOD);
        }
        false
    }
}

/// The turns of one connection.
pub(crate) struct Overdraft {
    turns: OwnedSemaphorePermit,
    /// The input that the connection may buffer.
    pub(crate) bytes_max: usize,
    /// The connection's progress at the start of the current period, and the end of that period.
    period: Option<(u64, Pin<Box<Sleep>>)>,
}

impl Overdraft {
    /// Keeps the time of a stall from counting against the holder.
    pub(crate) fn restart_period(&mut self) {
        self.period = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::task::Waker;

    #[tokio::test(start_paused = true)]
    async fn only_a_holder_without_progress_is_recalled_and_only_if_another_connection_waits() {
        let overdrafts = Overdrafts::default();
        let mut held = overdrafts.wait(0).await;
        assert_eq!(std::iter::from_fn(|| overdrafts.extend(&mut held).then_some(())).count(), TURNS - 1);
        let mut is_recalled_at = async |decoded_bytes| {
            sleep(PERIOD).await;
            overdrafts.recalls(&mut held, decoded_bytes, &mut Context::from_waker(Waker::noop()))
        };
        assert!(!is_recalled_at(0).await && !is_recalled_at(0).await);
        let mut waiter = overdrafts.wait(0);
        assert!((&mut waiter).now_or_never().is_none());
        assert!(!is_recalled_at(PROGRESS_BYTES_MIN).await);
        assert!(is_recalled_at(PROGRESS_BYTES_MIN + 1).await);
        drop(held);
        assert!(waiter.now_or_never().is_some());
    }
}
