//! Why a volume can't be mounted, in the words of the kubelet's events.

use crate::pod::sources::SourceError;
use crate::pod::steps::ActionError;
use disk::CheckpointError;
use nodeagent_core::{BindingError, TooLarge, VolumeError};
use nodeagent_server_runtime::grpc_client::DriverError;
use nodeagent_server_runtime::runtime::RuntimeError;

#[derive(Debug, thiserror::Error)]
pub(in crate::pod) enum MountError {
    #[error(transparent)]
    Plan(#[from] VolumeError),
    #[error(transparent)]
    Binding(#[from] BindingError),
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Record(#[from] CheckpointError),
    #[error(transparent)]
    Driver(#[from] DriverError),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error("{}", api_message(.0))]
    Api(#[from] kube::Error),
    #[error("{}", .0.message)]
    Image(ActionError),
    #[error("{0} \"{1}\" not found")]
    NotFound(&'static str, String),
    #[error("persistentvolumeclaim \"{0}\" is not bound")]
    Unbound(String),
    #[error("MountVolume.{step} failed for volume \"{volume}\" : {cause}")]
    Step {
        step: &'static str,
        volume: String,
        cause: Box<Self>,
    },
    /// It isn't known what to mount for a claim.
    #[error("Unable to attach or mount volumes: failed to process volumes=[{0}]: {1}")]
    Unresolved(String, Box<Self>),
    #[error("Node has reached its volume attachment limit, rejecting pod: {0}")]
    AttachLimit(String),
    #[error("no matching NodeSelectorTerms")]
    OtherNode,
    #[error("volume uses the ReadWriteOncePod access mode and is already in use by another pod")]
    Exclusive,
    #[error("requested read-only file system")]
    ReadOnly,
    #[error("driver name {0} not found in the list of registered CSI drivers")]
    NoDriver(String),
    #[error("volume mode {0:?} not supported by driver {1}")]
    LifecycleMode(&'static str, String),
    #[error("the volume isn't listed in the node's volumesInUse yet")]
    NotReported,
    #[error("the volume isn't attached to this node yet")]
    NotAttached,
    /// The error in the status of the VolumeAttachment.
    #[error("{0}")]
    Attach(String),
    #[error("failed to fetch token: {0}")]
    Token(Box<Self>),
    #[error("the API server's response contains no token")]
    NoToken,
}

impl MountError {
    /// Names the step that has failed, unless the error already does.
    pub(super) fn during(self, step: &'static str, volume: &str) -> Self {
        match self {
            Self::Step { .. } | Self::Unresolved(..) | Self::AttachLimit(_) => self,
            cause => Self::Step {
                step,
                volume: volume.to_owned(),
                cause: Box::new(cause),
            },
        }
    }
}

/// Returns only the API server's message, without the surrounding `Status`.
fn api_message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        error => error.to_string(),
    }
}

impl From<SourceError> for MountError {
    fn from(error: SourceError) -> Self {
        match error {
            SourceError::Api(error) => error.into(),
            SourceError::TooLarge(error) => error.into(),
        }
    }
}
