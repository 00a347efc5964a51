//! This crate has no code. Its manifest saves a first build more than half a minute of CPU time.
//!
//! Cargo compiles a crate again for each set of features, with all that depends on it. It chooses the sets apart for
//! xtask, for macros and build scripts, and for Trireme. xtask depends on this crate, which makes the three equal for
//! the crates that they have in common. If the manifest falls behind, builds only get slower.
