//! jemalloc, with its options.

use std::ffi::{CStr, c_char};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// One arena for two processors, instead of eight. Most memory is freed by another thread than the one that
/// allocated it, and can only be reused within its arena.
///
/// There is no background thread, because only a process with one thread can enter a user namespace.
const OPTIONS: &CStr = c"narenas_ratio:0.5";

/// jemalloc reads this `const char *` before the first allocation. `_RJEM_MALLOC_CONF` overrides it.
#[unsafe(export_name = "_rjem_malloc_conf")]
// SAFETY: a `CStr` has at least its terminator.
static MALLOC_CONF: &c_char = unsafe { &*OPTIONS.as_ptr() };
