//! Marks on the server's timeouts, bounds and rare branches. The simulator lists those that its runs never reach.
//!
//! [`mark!`](crate::mark) marks a branch. The macros `timeout!` and `timeout_at!` in [`time`](crate::time) are the functions
//! of those names with a mark on their expiry, and a limit that the simulator can [shorten](crate::thresholds). Without debug
//! assertions there are no marks, and no code for them.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

#[doc(hidden)]
pub use {futures_util::TryFutureExt, inventory::submit};

/// A place in the source.
#[derive(Debug)]
pub struct Mark {
    /// What has happened when it is reached.
    pub name: &'static str,
    /// The source file.
    pub file: &'static str,
    /// The line in that file.
    pub line: u32,
    is_reached: AtomicBool,
}

impl Mark {
    #[doc(hidden)]
    pub const fn new(name: &'static str, file: &'static str, line: u32) -> Mark {
        Mark { name, file, line, is_reached: AtomicBool::new(false) }
    }

    #[doc(hidden)]
    pub fn reach(&self) {
        self.is_reached.store(true, Relaxed);
    }

    /// Whether this process has reached it.
    pub fn is_reached(&self) -> bool {
        self.is_reached.load(Relaxed)
    }
}

#[doc(hidden)]
pub struct Registered(pub &'static Mark);

inventory::collect!(Registered);

/// All marks of this program, in no particular order.
pub fn all() -> impl Iterator<Item = &'static Mark> {
    inventory::iter::<Registered>().map(|registered| registered.0)
}

/// Marks a branch: `mark!("write queue is full")`.
#[macro_export]
macro_rules! mark {
    ($name:expr) => {{
        #[cfg(debug_assertions)]
        {
            static MARK: $crate::marks::Mark = $crate::marks::Mark::new($name, file!(), line!());
            $crate::marks::submit!($crate::marks::Registered(&MARK));
            MARK.reach();
        }
    }};
}

#[cfg(debug_assertions)]
#[doc(hidden)]
#[macro_export]
macro_rules! mark_expiry {
    ($function:ident, $limit:expr, $future:expr) => {
        $crate::marks::TryFutureExt::inspect_err(
            $crate::shortened_timeout!($function, $limit, $future),
            |_| $crate::mark!(concat!("timeout: ", stringify!($limit))),
        )
    };
}

#[cfg(not(debug_assertions))]
#[doc(hidden)]
#[macro_export]
macro_rules! mark_expiry {
    ($function:ident, $limit:expr, $future:expr) => {
        $crate::shortened_timeout!($function, $limit, $future)
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! shortened_timeout {
    ($function:ident, $limit:expr, $future:expr) => {
        $crate::time::$function(
            $crate::thresholds::$function(concat!(module_path!(), " ", stringify!($limit)), $limit),
            $future,
        )
    };
}

/// [`time::timeout`](fn@crate::time::timeout) with a [mark](crate::marks) on its expiry.
#[doc(hidden)]
#[macro_export]
macro_rules! marked_timeout {
    ($limit:expr, $future:expr $(,)?) => {
        $crate::mark_expiry!(timeout, $limit, $future)
    };
}

/// [`time::timeout_at`](fn@crate::time::timeout_at) with a [mark](crate::marks) on its expiry.
#[doc(hidden)]
#[macro_export]
macro_rules! marked_timeout_at {
    ($deadline:expr, $future:expr $(,)?) => {
        $crate::mark_expiry!(timeout_at, $deadline, $future)
    };
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;
    use crate::time::{Duration, sleep, timeout};

    fn is_reached(name: &str) -> bool {
        all().find(|mark| mark.name == name).expect("the mark is listed").is_reached()
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_is_listed_before_it_runs_and_reached_when_it_expires() {
        let limit = Duration::from_secs(2);
        for (seconds, expires) in [(1, false), (3, true)] {
            assert!(!is_reached("timeout: limit"));
            assert_eq!(timeout!(limit, sleep(Duration::from_secs(seconds))).await.is_err(), expires);
        }
        assert!(is_reached("timeout: limit"));
    }
}
