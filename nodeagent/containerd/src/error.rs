//! Why a call of containerd fails.

use tonic::{Code, Response, Status};

pub(crate) type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("containerd: {}", .0.message())]
    Call(Status),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("failed to read the tar archive: {0}")]
    Tar(std::io::Error),
    #[error("unrecognized image format: neither an OCI layout 1.0.0 nor the output of `docker save`")]
    Format,
    #[error("the archive has no file {0:?}")]
    Missing(String),
    #[error("{0} is invalid: {1}")]
    Json(String, serde_json::Error),
    #[error("{0} is too large")]
    TooLarge(String),
    #[error("unexpected media type {0:?}")]
    MediaType(String),
    /// `trireme image load` recognises this text.
    #[error("there is no image for this machine's platform")]
    Platform,
    #[error("the layers don't match the image's configuration {0}")]
    Layers(String),
    #[error("failed to mount a snapshot of type {0:?}: {1}")]
    Mount(String, std::io::Error),
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        Self::Call(status)
    }
}

impl From<Error> for std::io::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}

/// Returns the response of a call, or `None` if it has failed with `code`.
pub(crate) fn unless<T>(code: Code, result: tonic::Result<Response<T>>) -> Result<Option<T>> {
    match result {
        Ok(response) => Ok(Some(response.into_inner())),
        Err(status) if status.code() == code => Ok(None),
        Err(status) => Err(status.into()),
    }
}
