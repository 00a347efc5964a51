//! Identifies keys by a hash of sixteen bytes, whatever their length.

use sha2::{Digest as _, Sha256};

/// The first half of a key's SHA-256, which is long enough to rule out collisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fingerprint([u8; 16]);

impl Fingerprint {
    pub fn from_key(key: &[u8]) -> Self {
        let digest = Sha256::digest(key);
        let mut half = [0; 16];
        half.copy_from_slice(&digest[..16]);
        Self(half)
    }
}
