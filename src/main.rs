//! The `katomic` binary, which runs the library's command line.

use std::alloc::{GlobalAlloc, Layout};

use mimalloc::MiMalloc;

/// glibc's allocator keeps the memory of a burst of large requests. mimalloc returns it to the system.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// [`MiMalloc`], which also returns the pages of a huge block as soon as it is freed.
struct Allocator;

// SAFETY: every block comes from `MiMalloc`, and goes back to it with the same layout.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the contract of `alloc`.
        unsafe { MiMalloc.alloc(layout) }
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
        if layout.size() >= HUGE_BYTES {
            // SAFETY: the caller gives the block up.
            unsafe { release_pages(block, layout.size()) };
        }
        // SAFETY: the caller keeps the contract of `dealloc`.
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

/// mimalloc keeps freed pages for a while, in which a few blocks of this size can exceed a small container's limit.
const HUGE_BYTES: usize = 24 << 20;

/// Returns the pages inside a block to the system at once.
///
/// # Safety
/// The caller owns the block, which has at least [`HUGE_BYTES`], and no longer needs its contents.
#[cold]
#[inline(never)]
unsafe fn release_pages(block: *mut u8, size: usize) {
    /// A multiple of every system's page size.
    const STEP: usize = 64 << 10;
    let skipped = block.addr().wrapping_neg() % STEP;
    // SAFETY: the range lies inside the block. After a failure, mimalloc releases the pages later.
    unsafe { libc::madvise(block.add(skipped).cast(), (size - skipped) / STEP * STEP, libc::MADV_DONTNEED) };
}

#[cfg(not(feature = "simulation"))]
fn main() -> std::process::ExitCode {
    katomic::run()
}

#[cfg(feature = "simulation")]
fn main() -> Result<(), &'static str> {
    Err("this binary was built with the `simulation` feature, which is for the simulator's tests only")
}
