//! The version field of the checkpoints of devices.

use serde::{Deserialize, Serialize};

/// The number 1. A file with another version fails to parse.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub(crate) struct Version1;

/// A version other than 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("unknown version")]
pub(crate) struct UnknownVersion;

impl TryFrom<u32> for Version1 {
    type Error = UnknownVersion;

    fn try_from(version: u32) -> Result<Self, Self::Error> {
        (version == 1).then_some(Self).ok_or(UnknownVersion)
    }
}

impl From<Version1> for u32 {
    fn from(_: Version1) -> Self {
        1
    }
}
