//! jemalloc, with its options.

use std::ffi::{CStr, c_char};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const OPTIONS: &CStr = c"narenas:1";

/// jemalloc reads this `const char *` before the first allocation. `_RJEM_MALLOC_CONF` overrides it.
#[unsafe(export_name = "_rjem_malloc_conf")]
// SAFETY: a `CStr` has at least its terminator.
static MALLOC_CONF: &c_char = unsafe { &*OPTIONS.as_ptr() };
