//! The `katomic` binary, which runs the library's command line.

use std::alloc::{GlobalAlloc, Layout};

use mimalloc::MiMalloc;

/// glibc's allocator keeps the memory of a burst of large requests. mimalloc returns it to the system.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// [`MiMalloc`] asks for an alignment every time, which takes three times the instructions of a plain allocation.
struct Allocator;

// SAFETY: every block comes from mimalloc, whose functions accept each other's blocks. All its blocks are aligned to a
// word.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let is_plain = layout.align() <= align_of::<usize>();
        // SAFETY: the caller keeps the contract of `alloc`.
        unsafe { if is_plain { libmimalloc_sys::mi_malloc(layout.size()).cast() } else { MiMalloc.alloc(layout) } }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the contract of `alloc_zeroed`.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller keeps the contract of `realloc`.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller keeps the contract of `dealloc`.
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

#[cfg(not(feature = "simulation"))]
fn main() -> std::process::ExitCode {
    katomic::cli::run()
}

#[cfg(feature = "simulation")]
fn main() -> Result<(), &'static str> {
    Err("this binary was built with the `simulation` feature, which is for the simulator's tests only")
}
