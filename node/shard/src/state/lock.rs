//! A mutex for a state that busy loops lock again at once, and that a long command may hold.

use parking_lot::{Mutex, MutexGuard};
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use weir_env::in_place;
use weir_env::time::Duration;

/// After waiting this long, a task lets the runtime move its thread's other tasks to another thread, and gets the lock
/// before any newcomer.
const PATIENCE: Duration = Duration::from_millis(2);

pub(super) struct Lock<T> {
    mutex: Mutex<T>,
    long_waiters: AtomicUsize,
}

impl<T> Lock<T> {
    pub(super) fn new(value: T) -> Self {
        Lock { mutex: Mutex::new(value), long_waiters: AtomicUsize::new(0) }
    }

    pub(super) fn lock(&self) -> Guard<'_, T> {
        let held = self.mutex.try_lock_for(PATIENCE).unwrap_or_else(|| {
            self.long_waiters.fetch_add(1, Relaxed);
            // Waiting on a runtime thread would stall other shards and Raft's heartbeats.
            let held = in_place(|| self.mutex.lock());
            self.long_waiters.fetch_sub(1, Relaxed);
            held
        });
        Guard { held: Some(held), long_waiters: &self.long_waiters }
    }
}

pub(super) struct Guard<'a, T> {
    /// `None` only while it is dropped.
    held: Option<MutexGuard<'a, T>>,
    long_waiters: &'a AtomicUsize,
}

impl<T> Deref for Guard<'_, T> {
    type Target = T;
    fn deref(&self) -> &T {
        self.held.as_ref().expect("the lock is held")
    }
}

impl<T> DerefMut for Guard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.held.as_mut().expect("the lock is held")
    }
}

impl<T> Drop for Guard<'_, T> {
    fn drop(&mut self) {
        // An ordinary unlock lets the same thread lock again before the waiter has woken, for any number of times.
        if self.long_waiters.load(Relaxed) > 0
            && let Some(held) = self.held.take()
        {
            MutexGuard::unlock_fair(held);
        }
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the lock is tested with real threads")]
mod tests {
    use super::*;
    use std::thread;

    #[test]
    fn a_loop_that_locks_again_at_once_lets_a_long_waiter_in() {
        const ROUNDS: u32 = 20;
        let lock = Lock::new(0);
        let mut overtaken = 0;
        for round in 1..=ROUNDS {
            thread::scope(|scope| {
                let held = lock.lock();
                scope.spawn(|| *lock.lock() = round);
                while lock.long_waiters.load(Relaxed) == 0 {
                    thread::yield_now();
                }
                thread::sleep(PATIENCE * 5);
                drop(held);
                overtaken += u32::from(*lock.lock() != round);
            });
        }
        // On a busy machine, a waiter may not have gone to sleep on the lock in time.
        assert!(overtaken < ROUNDS / 2, "the waiter was overtaken in {overtaken} of {ROUNDS} rounds");
    }
}
