//! Why a list or a watch failed.

use kube::core::Status;

/// Messages from decoders and servers are left out, because they may quote the data of objects.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("{code} {reason}")]
    Rejected { code: u16, reason: String },
    #[error("failed to deserialize the response")]
    Malformed,
    #[error("the response has no resourceVersion")]
    NoResourceVersion,
    #[error(transparent)]
    Build(#[from] kube::core::request::Error),
    #[error(transparent)]
    Request(#[from] kube::Error),
}

impl Error {
    /// Whether the watch can't be resumed from its last revision.
    pub(super) fn needs_list(&self) -> bool {
        matches!(
            self,
            Self::Rejected { code: 410, .. } | Self::Malformed | Self::NoResourceVersion
        )
    }
}

impl From<serde_json::Error> for Error {
    fn from(_: serde_json::Error) -> Self {
        Self::Malformed
    }
}

impl From<Status> for Error {
    fn from(Status { code, reason, .. }: Status) -> Self {
        Self::Rejected { code, reason }
    }
}
