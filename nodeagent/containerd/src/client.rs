//! The connection to containerd, with its namespace and leases.

use crate::archive::Blob;
use crate::error::{Result, unless};
use jiff::SignedDuration;
use prost_types::FieldMask;
use proto::containerd::services::leases::v1::{self as leases, leases_client::LeasesClient};
use proto::containerd::services::namespaces::v1::{self as namespaces, namespaces_client::NamespacesClient};
use std::collections::HashMap;
use std::path::Path;
use support::Env;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request};

/// The namespace of the CRI's images.
const NAMESPACE: &str = "k8s.io";
const DEFAULT_SNAPSHOTTER: &str = "containerd.io/defaults/snapshotter";
/// When a lease expires that isn't released.
const LEASE_DURATION: SignedDuration = SignedDuration::from_hours(24);

/// Calls have no timeout, because images can be large.
#[derive(Clone)]
pub struct Client {
    pub(crate) channel: Channel,
    pub(crate) env: Env,
    /// The lease that protects what the calls create. It is empty if there is none.
    pub(crate) lease: String,
    snapshotter: Option<&'static str>,
}

impl Client {
    /// Creates a client that connects at the first call. It needs a tokio runtime.
    pub fn new(socket: &Path) -> Self {
        // containerd is never simulated, and compares a lease's expiry with the machine's clock.
        let env = Env::production();
        Self {
            channel: trireme_grpc::upload_channel(&env, &format!("unix:{}", socket.display()), None),
            env,
            lease: String::new(),
            snapshotter: None,
        }
    }

    /// `None` stands for the namespace's default.
    pub fn with_snapshotter(self, snapshotter: Option<&'static str>) -> Self {
        Self { snapshotter, ..self }
    }

    /// Makes all later imports unpack their images for this snapshotter, also those of other programs.
    pub async fn set_default_snapshotter(&self, name: &str) -> Result<()> {
        let labels = HashMap::from([(DEFAULT_SNAPSHOTTER.to_owned(), name.to_owned())]);
        let request = self.request(namespaces::UpdateNamespaceRequest {
            update_mask: Some(only_labels(&labels)),
            namespace: Some(namespaces::Namespace {
                name: NAMESPACE.to_owned(),
                labels,
            }),
        });
        NamespacesClient::new(self.channel.clone())
            .update(request)
            .await?;
        Ok(())
    }

    pub(crate) async fn snapshotter(&self) -> Result<String> {
        if let Some(name) = self.snapshotter {
            return Ok(name.to_owned());
        }
        let request = self.request(namespaces::GetNamespaceRequest {
            name: NAMESPACE.to_owned(),
        });
        let response = NamespacesClient::new(self.channel.clone()).get(request).await?;
        let mut labels = response.into_inner().namespace.unwrap_or_default().labels;
        Ok(labels
            .remove(DEFAULT_SNAPSHOTTER)
            .unwrap_or_else(|| "overlayfs".to_owned()))
    }

    /// Deletes all leases, also those of other programs, and waits until what they protected is collected.
    pub async fn delete_leases(&self) -> Result<()> {
        let listed = self.leases().list(self.request(())).await?.into_inner();
        for leases::Lease { id } in listed.leases {
            let request = self.request(leases::DeleteRequest { id, sync: true });
            unless(Code::NotFound, self.leases().delete(request).await)?;
        }
        Ok(())
    }

    /// Makes containerd remove the files in its content directory that it doesn't know, and waits for that.
    /// It looks for them only when it collects a blob, so this gives it one.
    pub(crate) async fn collect_blobs(&self) -> Result<()> {
        let leased = self.leased().await?;
        let written = leased.write(&Blob::from_text(leased.lease.clone())).await;
        let request = self.request(leases::DeleteRequest {
            id: leased.lease,
            sync: true,
        });
        self.leases().delete(request).await?;
        written
    }

    /// Returns a client with a new lease.
    pub(crate) async fn leased(&self) -> Result<Self> {
        let lease = format!("trireme-{}", self.env.random.uuid());
        let expiry = self.env.clock.now() + LEASE_DURATION;
        let request = self.request(leases::CreateRequest {
            id: lease.clone(),
            labels: HashMap::from([("containerd.io/gc.expire".to_owned(), format!("{expiry:.0}"))]),
        });
        self.leases().create(request).await?;
        Ok(Self {
            lease,
            ..self.clone()
        })
    }

    /// Adds a snapshot to the lease. It needn't exist.
    pub(crate) async fn protect(&self, snapshotter: &str, key: &str) -> Result<()> {
        let request = self.request(leases::AddResourceRequest {
            id: self.lease.clone(),
            resource: Some(leases::Resource {
                id: key.to_owned(),
                r#type: format!("snapshots/{snapshotter}"),
            }),
        });
        self.leases().add_resource(request).await?;
        Ok(())
    }

    pub(crate) async fn release(self) {
        let request = self.request(leases::DeleteRequest {
            id: self.lease.clone(),
            sync: false,
        });
        if let Err(error) = self.leases().delete(request).await {
            tracing::warn!(%error, "failed to delete a containerd lease");
        }
    }

    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        metadata.insert("containerd-namespace", AsciiMetadataValue::from_static(NAMESPACE));
        if !self.lease.is_empty()
            && let Ok(lease) = self.lease.parse::<AsciiMetadataValue>()
        {
            metadata.insert("containerd-lease", lease);
        }
        request
    }

    fn leases(&self) -> LeasesClient<Channel> {
        LeasesClient::new(self.channel.clone())
    }
}

/// Returns the mask of an update that keeps all other labels. An empty mask would remove them.
pub(crate) fn only_labels(labels: &HashMap<String, String>) -> FieldMask {
    FieldMask {
        paths: labels.keys().map(|key| format!("labels.{key}")).collect(),
    }
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(std::io::Error::other)?
}
