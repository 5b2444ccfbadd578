//! An allocator that counts, for tests of memory.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts what is live, with the rounding of jemalloc's size classes: four to each doubling, 16 bytes apart at least.
struct Counting;

static LIVE: AtomicUsize = AtomicUsize::new(0);

fn rounded(size: usize) -> usize {
    let step = (size.max(1).next_power_of_two() / 8).max(16);
    size.next_multiple_of(step)
}

// SAFETY: every call goes to the system allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        LIVE.fetch_add(rounded(layout.size()), Ordering::Relaxed);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        LIVE.fetch_sub(rounded(layout.size()), Ordering::Relaxed);
        unsafe { System.dealloc(at, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The number of bytes that are currently allocated.
pub(crate) fn live() -> f64 {
    LIVE.load(Ordering::Relaxed) as f64
}
