//! The memory allocator of the `weir` binary.

use std::alloc::{GlobalAlloc, Layout};
use tikv_jemallocator::Jemalloc;

/// jemalloc replaces the system allocator, which coalesces its small free chunks whenever a large buffer is freed. That
/// happens with every batch of a shard.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// `slab_sizes` sets how many pages jemalloc takes at once for allocations of the size of a stream block. By default
/// such a slab holds only one to four allocations, and each slab needs 128 bytes of metadata.
///
/// There is one arena, because long commands move between threads and each arena would keep its own peak. Sharded bins keep
/// threads from contending for small allocations.
// SAFETY: the allocator reads it as a C string.
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_CONF: &[u8; 105] =
    b"narenas:1,bin_shards:1-2048:8,slab_sizes:4096-4096:8|5120-5120:10|6144-6144:12|7168-7168:14|8192-8192:16\0";

/// glibc reserves 64 MiB of address space per thread for an allocator that Weir hardly uses, which counts against
/// `ulimit -v`.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub(crate) fn limit_glibc_arenas() {
    const M_ARENA_MAX: std::ffi::c_int = -8;
    unsafe extern "C" {
        fn mallopt(parameter: std::ffi::c_int, value: std::ffi::c_int) -> std::ffi::c_int;
    }
    // SAFETY: called before any other thread exists.
    unsafe { mallopt(M_ARENA_MAX, 1) };
}

/// Allocations up to this size are resized by copying.
const COPIED_BYTES_MAX: usize = 1024;

/// jemalloc with a faster `realloc`. Its own has no fast path, and Lua and short vectors call it all the time.
struct Allocator;

// SAFETY: jemalloc makes all allocations, and gets each back with the layout that it was made with.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { Jemalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { Jemalloc.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, old: *mut u8, layout: Layout) {
        unsafe { Jemalloc.dealloc(old, layout) }
    }

    unsafe fn realloc(&self, old: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        unsafe {
            if layout.size() > COPIED_BYTES_MAX {
                return Jemalloc.realloc(old, layout, size);
            }
            let new = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !new.is_null() {
                new.copy_from_nonoverlapping(old, layout.size().min(size));
                self.dealloc(old, layout);
            }
            new
        }
    }
}
