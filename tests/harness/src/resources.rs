//! Shares the machine between the tests of one binary.
//!
//! libtest runs one test per core, but the disk and the open file limit do not grow with the cores. Each test has its
//! own thread, so a permit is kept in a thread-local and returned when the test ends.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::cell::OnceCell;
use std::sync::{Condvar, Mutex};

static CLUSTERS: Semaphore = Semaphore::new(4);
static HEAVY: Semaphore = Semaphore::new(1);

/// Blocks until fewer than four other tests run nodes. A test may call it repeatedly.
pub fn admit() {
    thread_local!(static PERMIT: OnceCell<Permit> = const { OnceCell::new() });
    PERMIT.with(|permit| _ = permit.get_or_init(|| CLUSTERS.acquire()));
}

/// Blocks until no other heavy test runs. Call it first in a test that saturates the CPU, the disk or memory.
pub fn admit_heavy() {
    thread_local!(static PERMIT: OnceCell<Permit> = const { OnceCell::new() });
    PERMIT.with(|permit| _ = permit.get_or_init(|| HEAVY.acquire()));
}

/// Raises this process's open file limit to the hard limit.
///
/// # Panics
/// The hard limit is below `needed`.
pub fn require_open_files(needed: u64) {
    let maximum = getrlimit(Resource::Nofile).maximum;
    assert!(maximum.is_none_or(|hard| hard >= needed), "this test needs `ulimit -Hn` of at least {needed}");
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("the soft limit can be raised");
}

struct Semaphore {
    free: Mutex<usize>,
    released: Condvar,
}

impl Semaphore {
    const fn new(permits: usize) -> Self {
        Self { free: Mutex::new(permits), released: Condvar::new() }
    }

    fn acquire(&'static self) -> Permit {
        let free = self.free.lock().expect("no panic while locked");
        *self.released.wait_while(free, |free| *free == 0).expect("no panic while locked") -= 1;
        Permit(self)
    }
}

struct Permit(&'static Semaphore);

impl Drop for Permit {
    fn drop(&mut self) {
        *self.0.free.lock().expect("no panic while locked") += 1;
        self.0.released.notify_one();
    }
}
