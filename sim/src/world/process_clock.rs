//! Supplies simulated time to dependencies that read the system's clocks, as `h2` does to expire cancelled streams.
//!
//! This program defines `clock_gettime`, so the linker binds the standard library to it instead of the C library's. A
//! thread gets simulated time while it has a world, and real time otherwise. The same goes for the process ID, which
//! INFO reports.

#![expect(unsafe_code, reason = "replaces a function of the C library")]

use std::{cell::Cell, time::Duration};

use libc::{c_int, clockid_t, pid_t, timespec};

use crate::world::clock::EPOCH_MS;

/// The clock that `std::time::Instant` reads.
#[cfg(target_vendor = "apple")]
const INSTANT_CLOCK: clockid_t = libc::CLOCK_UPTIME_RAW;
#[cfg(not(target_vendor = "apple"))]
const INSTANT_CLOCK: clockid_t = libc::CLOCK_MONOTONIC;

const SIMULATED_PROCESS_ID: pid_t = 1;

thread_local! {
    static ELAPSED: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Controls `Instant` and `SystemTime` on this thread until it is dropped.
pub(super) struct ProcessClock(());

impl ProcessClock {
    pub(super) fn start() -> Self {
        ELAPSED.set(Some(Duration::ZERO));
        Self(())
    }

    pub(super) fn set(&self, elapsed: Duration) {
        ELAPSED.set(Some(elapsed));
    }
}

impl Drop for ProcessClock {
    fn drop(&mut self) {
        release();
    }
}

/// Returns this thread to real time.
pub(crate) fn release() {
    ELAPSED.set(None);
}

/// The allocator calls this too, so it must not allocate.
///
/// # Safety
/// `time` must be valid for writes.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let (INSTANT_CLOCK | libc::CLOCK_REALTIME, Some(elapsed)) = (clock, ELAPSED.get()) else {
        // SAFETY: both functions have the same contract.
        return unsafe { real_time(clock, time) };
    };
    let now = Duration::from_millis(EPOCH_MS) + elapsed;
    // SAFETY: the caller guarantees that `time` is valid.
    unsafe {
        (*time).tv_sec = now.as_secs() as _;
        (*time).tv_nsec = now.subsec_nanos() as _;
    }
    0
}

#[unsafe(no_mangle)]
extern "C" fn getpid() -> pid_t {
    if ELAPSED.get().is_some() { SIMULATED_PROCESS_ID } else { real_process_id() }
}

#[cfg(target_os = "linux")]
fn real_process_id() -> pid_t {
    // SAFETY: the system call takes no arguments.
    unsafe { libc::syscall(libc::SYS_getpid) as pid_t }
}

#[cfg(not(target_os = "linux"))]
fn real_process_id() -> pid_t {
    type GetPid = extern "C" fn() -> pid_t;
    // SAFETY: the next definition is the C library's, which has this signature.
    unsafe {
        std::mem::transmute::<*mut libc::c_void, GetPid>(libc::dlsym(libc::RTLD_NEXT, c"getpid".as_ptr()))()
    }
}

#[cfg(target_os = "linux")]
unsafe fn real_time(clock: clockid_t, time: *mut timespec) -> c_int {
    // SAFETY: the system call takes the same arguments as the function.
    unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as c_int }
}

#[cfg(not(target_os = "linux"))]
unsafe fn real_time(clock: clockid_t, time: *mut timespec) -> c_int {
    type ClockGettime = unsafe extern "C" fn(clockid_t, *mut timespec) -> c_int;
    // SAFETY: the next definition is the C library's, which has this signature.
    unsafe {
        let next = libc::dlsym(libc::RTLD_NEXT, c"clock_gettime".as_ptr());
        std::mem::transmute::<*mut libc::c_void, ClockGettime>(next)(clock, time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_world_hides_the_real_process_id() {
        let real = std::process::id();
        let clock = ProcessClock::start();
        assert_eq!(std::process::id(), 1);
        drop(clock);
        assert_eq!(std::process::id(), real);
    }
}
