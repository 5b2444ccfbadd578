//! A lock with a bounded queue and a bounded wait.

use super::error::Error;
use tokio::sync::{Mutex, MutexGuard, Semaphore};
use weir_env::time::{Duration, timeout};

const WAIT_MAX: Duration = Duration::from_secs(10);

pub(super) struct Turns {
    running: Mutex<()>,
    waiting: Semaphore,
}

impl Turns {
    pub(super) fn new(waiting_max: usize) -> Turns {
        Turns { running: Mutex::new(()), waiting: Semaphore::new(waiting_max) }
    }

    /// Waits for the lock in order of arrival. Fails if the queue is full or the wait is too long.
    pub(super) async fn take(&self) -> Result<MutexGuard<'_, ()>, Error> {
        let _place = self.waiting.try_acquire().map_err(|_| Error::Busy)?;
        timeout!(WAIT_MAX, self.running.lock()).await.map_err(|_| Error::Busy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn callers_beyond_the_queue_limit_are_rejected() {
        let turns = Turns::new(1);
        let first = turns.take().await.unwrap();
        let mut second = Box::pin(turns.take());
        assert!((&mut second).now_or_never().is_none());
        assert!(matches!(turns.take().await, Err(Error::Busy)));
        drop(first);
        assert!(second.await.is_ok());
    }
}
