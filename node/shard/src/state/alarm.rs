//! Lets a background task sleep until its next work is due, and lets apply wake it for earlier work.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::Notify;
use weir_env::time::{Duration, timeout};
use weir_stream::Machine;

/// The longest sleep, which bounds the effect of a clock step.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// The alarms of the leader's tasks in `background/`.
#[derive(Default)]
pub(crate) struct Alarms {
    pub(crate) sweep: Alarm,
    pub(crate) dead_letters: Alarm,
    pub(crate) admission: Alarm,
    pub(crate) release: Alarm,
}

impl Alarms {
    /// Wakes each task for which `machine` has work that is due before the task would wake by itself.
    pub(crate) fn check(&self, machine: &Machine) {
        self.sweep.ring_if_earlier(|| machine.next_sweep_ms());
        self.dead_letters.ring_if_earlier(|| machine.has_letters().then_some(0));
        self.admission.ring_if_earlier(|| machine.needs_admission().then_some(0));
        self.release.ring_if_earlier(|| machine.next_release_ms());
    }

    /// Wakes all tasks. A replica that has just become the leader may have inherited work.
    pub(crate) fn ring_all(&self) {
        self.sweep.ring();
        self.dead_letters.ring();
        self.admission.ring();
        self.release.ring();
    }
}

/// The wake-up time of one background task.
#[derive(Default)]
pub(crate) struct Alarm {
    /// The time until which the task sleeps, in Unix milliseconds, or 0 while the alarm is not set.
    set_ms: AtomicU64,
    rung: Notify,
}

impl Alarm {
    /// Sets the alarm to `at_ms`, the time of the next known work. Call it under the state lock, in the same
    /// critical section that computed `at_ms`.
    pub(crate) fn set(&self, at_ms: Option<u64>) {
        self.set_ms.store(at_ms.unwrap_or(u64::MAX), Relaxed);
    }

    /// Wakes the task if the alarm is set to a later time than `next_ms`. Call it under the state lock.
    pub(crate) fn ring_if_earlier(&self, next_ms: impl FnOnce() -> Option<u64>) {
        let set_ms = self.set_ms.load(Relaxed);
        if set_ms > 0 && next_ms().is_some_and(|next_ms| next_ms < set_ms) {
            self.ring();
        }
    }

    pub(crate) fn ring(&self) {
        self.set_ms.store(0, Relaxed);
        self.rung.notify_one();
    }

    /// Returns at the time that was set, or when the alarm is rung.
    pub(crate) async fn wait(&self, now_ms: u64) {
        let left = match self.set_ms.load(Relaxed) {
            0 => SLEEP_MAX,
            set_ms => SLEEP_MAX.min(Duration::from_millis(set_ms.saturating_sub(now_ms))),
        };
        let _ = timeout!(left, self.rung.notified()).await;
        self.set_ms.store(0, Relaxed);
    }
}
