//! The version of the running program.
//!
//! Only the binary's crate knows the commit, so that a new commit doesn't rebuild the libraries.
//! It passes the version here when the program starts.

use std::sync::OnceLock;

static VERSION: OnceLock<&str> = OnceLock::new();

/// Sets the version. Only the first call has an effect.
pub fn set(version: &'static str) {
    VERSION.get_or_init(|| version);
}

/// Returns the version with its commit, or without it in a program that hasn't called [`set`].
pub fn get() -> &'static str {
    VERSION.get().copied().unwrap_or(env!("CARGO_PKG_VERSION"))
}
