//! How much memory a member spends on requests.

/// Limits that keep a member's memory independent of the data that its requests touch. They change no
/// command's effect, so the members of a cluster may have different ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryLimits {
    /// The bytes that the responses in progress may take together. One may take half of it.
    pub responses: usize,
    /// Writes go to the engine in pieces of about this many bytes. Watchers read a revision whose events are
    /// larger from disk.
    pub piece: usize,
}

impl MemoryLimits {
    /// The limits for a process that may use `bytes` of memory. A response exists up to four times on its way
    /// through a follower, decoded and encoded, so the largest one takes at most half of the memory.
    pub fn within(bytes: u64) -> Self {
        Self {
            responses: usize::try_from(bytes / 4).unwrap_or(usize::MAX),
            piece: 4 << 20,
        }
    }
}

impl Default for MemoryLimits {
    fn default() -> Self {
        Self::within(2 << 30)
    }
}
