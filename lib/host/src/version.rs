//! The version of the running program, and the releases that may run beside it.
//!
//! Only the binary's crate knows the commit, so that a new commit doesn't rebuild the libraries.
//! It passes the version here when the program starts.

use std::sync::OnceLock;

/// The oldest release that may run in one cluster with this one, and so the oldest from which a rolling upgrade
/// starts. It is the previous release. Stored data has no such limit.
pub const OLDEST_PEER: &str = "0.4.0";

static VERSION: OnceLock<&str> = OnceLock::new();

/// Sets the version. Only the first call has an effect.
pub fn set(version: &'static str) {
    VERSION.get_or_init(|| version);
}

/// Returns the version with its commit, or without it in a program that hasn't called [`set`].
pub fn get() -> &'static str {
    VERSION.get().copied().unwrap_or(env!("CARGO_PKG_VERSION"))
}

/// Whether `version` is known to be of a release before [`OLDEST_PEER`].
pub fn is_too_old(version: &str) -> bool {
    is_older(version, OLDEST_PEER)
}

/// Whether `version` is known to be of an earlier release than `other`. The builds of one release are equal.
pub fn is_older(version: &str, other: &str) -> bool {
    release(version)
        .zip(release(other))
        .is_some_and(|(one, other)| one < other)
}

/// Returns the numbers with which a version such as `0.4.0+20270101120000.abcdef12` begins.
fn release(version: &str) -> Option<[u64; 3]> {
    let mut numbers = version.split(['.', '+', '-', ' ']).map(|part| part.parse().ok());
    Some([numbers.next()??, numbers.next()??, numbers.next()??])
}

#[cfg(test)]
mod tests {
    use super::{OLDEST_PEER, get, is_older, is_too_old};

    #[test]
    fn versions_are_compared_by_their_releases() {
        assert!(is_older("0.2.9", "0.10.0") && !is_older("1.0.0", "0.3.0"));
        assert!(is_older(
            "0.4.0+20270102120000.abcdef12",
            "0.4.1+20270101120000.12abcdef"
        ));
        assert!(!is_older(
            "0.4.0+20270101120000.abcdef12",
            "0.4.0+20270102120000.12abcdef"
        ));
    }

    #[test]
    fn only_a_known_earlier_release_is_too_old() {
        assert!(is_too_old("0.1.0") && is_too_old("0.3.0+20270101120000.abcdef12"));
        let build = format!("{OLDEST_PEER}+20270101120000.abcdef12");
        for version in [OLDEST_PEER, &build, get(), "", "unknown"] {
            assert!(!is_too_old(version), "{version}");
        }
    }
}
