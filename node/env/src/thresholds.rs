//! Lets the simulator shrink the server's fixed sizes and timeouts, so that a short run reaches them.
//!
//! This works in every build, because a seed must give the same run in all of them. A real node never shrinks anything.

use std::ops::Shr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use crate::time::{Duration, Instant};

/// Takes the name of a timeout and its limit, and returns the limit to use.
pub type Shorten = fn(&'static str, Duration) -> Duration;

static HALVINGS: AtomicU32 = AtomicU32::new(0);
static SHORTEN: OnceLock<Shorten> = OnceLock::new();

/// The value of a constant number of bytes in this process. All such sizes shrink together, so they keep their ratios.
#[inline]
pub fn shrunk<T: Shr<u32, Output = T>>(bytes: T) -> T {
    bytes >> HALVINGS.load(Relaxed)
}

/// Halves every [`shrunk`] size this many times. Call it before a node starts.
pub fn shrink_sizes(halvings: u32) {
    HALVINGS.store(halvings, Relaxed);
}

/// Passes the limit of every `timeout!` and `timeout_at!` through `shorten`. Only the first call has an effect.
pub fn shorten_timeouts(shorten: Shorten) {
    SHORTEN.get_or_init(|| shorten);
}

#[doc(hidden)]
#[inline]
pub fn timeout(name: &'static str, limit: Duration) -> Duration {
    SHORTEN.get().map_or(limit, |shorten| shorten(name, limit))
}

#[doc(hidden)]
#[inline]
pub fn timeout_at(name: &'static str, deadline: Instant) -> Instant {
    SHORTEN.get().map_or(deadline, |shorten| {
        let limit = deadline.saturating_duration_since(Instant::now());
        deadline - limit.saturating_sub(shorten(name, limit))
    })
}
