//! The binary's allocator, and its comparison of bytes. Linking this crate installs both.
//!
//! They have a crate of their own, because it is optimised for speed and the binary's crate for size.

mod allocator;
mod memcmp;
