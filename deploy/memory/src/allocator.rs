//! jemalloc, with its options.

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::{CStr, c_char};
use tikv_jemallocator::Jemalloc;

/// Up to this size, a block is resized by moving it. jemalloc has fast paths for allocating and freeing,
/// but none for resizing, and a small block can't grow beyond its size class anyway.
const MAX_MOVED_BYTES: usize = 2048;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

struct Allocator;

// SAFETY: all blocks come from jemalloc and return to it, each with the layout that it was allocated with.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the requirements are the same.
        unsafe { Jemalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the requirements are the same.
        unsafe { Jemalloc.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the requirements are the same.
        unsafe { Jemalloc.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller has promised that `block` has `layout`, and that `size` is valid for its
        // alignment. The new block doesn't overlap the old one, and both hold the copied bytes.
        unsafe {
            if layout.size().max(size) > MAX_MOVED_BYTES {
                return Jemalloc.realloc(block, layout, size);
            }
            let moved = Jemalloc.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !moved.is_null() {
                moved.copy_from_nonoverlapping(block, layout.size().min(size));
                Jemalloc.dealloc(block, layout);
            }
            moved
        }
    }
}

/// One arena for two processors, instead of eight. Most memory is freed by another thread than the one that
/// allocated it, and can only be reused within its arena.
///
/// There is no background thread, because only a process with one thread can enter a user namespace.
const OPTIONS: &CStr = c"narenas_ratio:0.5";

/// jemalloc reads this `const char *` before the first allocation. `_RJEM_MALLOC_CONF` overrides it.
#[unsafe(export_name = "_rjem_malloc_conf")]
// SAFETY: a `CStr` has at least its terminator.
static MALLOC_CONF: &c_char = unsafe { &*OPTIONS.as_ptr() };

#[cfg(test)]
mod tests {
    #[test]
    fn a_resized_block_keeps_its_bytes() {
        let bytes = |length: usize| (0..length).map(|index| index as u8);
        let mut block = Vec::new();
        for length in [1, 9, 2048, 2049, 70_000, 2049, 2048, 100, 1] {
            block.truncate(length);
            block.shrink_to_fit();
            block.reserve_exact(length - block.len());
            block.extend(bytes(length).skip(block.len()));
            assert!(block.iter().copied().eq(bytes(length)), "{length}");
        }
    }
}
