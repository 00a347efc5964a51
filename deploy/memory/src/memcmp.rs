//! Keeps comparisons of empty strings out of the C library.
//!
//! An empty `String` points to an unmapped address. With AVX-512, glibc's `memcmp` reads from there with an
//! empty mask, and the processor needs about a hundred times as long as usual to suppress the fault.
//! Kubernetes is full of empty strings, such as the core group and the namespace of a ClusterRole, and
//! many are keys of maps.
//!
//! `deploy/build.rs` has the linker send all calls of `memcmp` and `bcmp` here, also those of libraries.

use std::ffi::{c_int, c_void};

unsafe extern "C" {
    fn __real_memcmp(left: *const c_void, right: *const c_void, length: usize) -> c_int;
}

/// # Safety
/// Both pointers must be valid for reading `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_memcmp(left: *const c_void, right: *const c_void, length: usize) -> c_int {
    if length == 0 {
        return 0;
    }
    // SAFETY: the caller has promised what `memcmp` requires.
    unsafe { __real_memcmp(left, right, length) }
}

/// # Safety
/// Both pointers must be valid for reading `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_bcmp(left: *const c_void, right: *const c_void, length: usize) -> c_int {
    // SAFETY: the requirements are the same.
    unsafe { __wrap_memcmp(left, right, length) }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    #[test]
    fn bytes_compare_as_they_do_one_by_one() {
        let long = [7; 100];
        let texts: [&[u8]; 7] = [&Vec::new(), b"", b"\0", b"a", b"\xff", &long, &long[1..]];
        for (left, right) in texts.iter().flat_map(|left| texts.map(|right| (*left, right))) {
            let expected = left.iter().cmp(right);
            assert_eq!(black_box(left).cmp(right), expected, "{left:?}, {right:?}");
            assert_eq!(black_box(left) == right, expected.is_eq(), "{left:?}, {right:?}");
        }
    }
}
