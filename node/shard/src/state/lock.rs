//! A mutex for a state that busy loops lock again at once, and that a long command may hold.

use parking_lot::{Mutex, MutexGuard};
use weir_env::in_place;
use weir_env::time::Duration;

/// After waiting this long, a task lets the runtime move its thread's other tasks to another thread, and gets the lock
/// before any newcomer.
const PATIENCE: Duration = Duration::from_millis(2);

pub(super) struct Lock<T> {
    mutex: Mutex<T>,
    /// Held by a task that has waited for long, until it has `mutex`. Without it, a thread could unlock and lock again
    /// before that task has woken, any number of times.
    turn: Mutex<()>,
}

impl<T> Lock<T> {
    pub(super) fn new(value: T) -> Self {
        Lock { mutex: Mutex::new(value), turn: Mutex::new(()) }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, T> {
        // Waiting longer on a runtime thread would stall other shards and Raft's heartbeats.
        self.lock_soon().unwrap_or_else(|| {
            in_place(|| {
                let _turn = self.turn.lock();
                self.mutex.lock()
            })
        })
    }

    fn lock_soon(&self) -> Option<MutexGuard<'_, T>> {
        if self.turn.is_locked() {
            drop(self.turn.try_lock_for(PATIENCE)?);
        }
        self.mutex.try_lock_for(PATIENCE)
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the lock is tested with real threads")]
mod tests {
    use super::*;
    use std::thread;

    #[test]
    fn a_loop_that_locks_again_at_once_lets_a_long_waiter_in() {
        let lock = Lock::new(0);
        for round in 1..=20 {
            thread::scope(|scope| {
                let held = lock.lock();
                scope.spawn(|| *lock.lock() = round);
                while !lock.turn.is_locked() {
                    thread::sleep(PATIENCE);
                }
                drop(held);
                assert_eq!(*lock.lock(), round);
            });
        }
    }
}
