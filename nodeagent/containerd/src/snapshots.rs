//! Unpacks images into snapshots, as containerd's `pkg/rootfs/apply.go` does (2.3). All calls need a lease.

use crate::client::Client;
use crate::error::{Error, Result, unless};
use crate::oci::{Config, Descriptor, Manifest, chain_id};
use proto::containerd::services::diff::v1::{ApplyRequest, diff_client::DiffClient};
use proto::containerd::services::snapshots::v1::{self as api, snapshots_client::SnapshotsClient};
use proto::containerd::types::Mount;
use tonic::Code;
use tonic::transport::Channel;

/// An image with its files.
pub(crate) struct Unpacked {
    /// The digest of the configuration, which is the image's ID.
    pub id: String,
    /// The snapshot of the last layer. It is empty if there is no layer.
    pub top: String,
    snapshotter: String,
}

impl Client {
    /// Unpacks the layers that have no snapshot yet.
    pub(crate) async fn unpack(&self, manifest: Manifest) -> Result<Unpacked> {
        let Manifest {
            config, mut layers, ..
        } = manifest;
        let diff_ids = self.json::<Config>(&config.digest).await?.rootfs.diff_ids;
        layers.retain(Descriptor::is_layer);
        if layers.len() != diff_ids.len() {
            return Err(Error::Layers(config.digest));
        }
        let mut image = Unpacked {
            id: config.digest,
            top: String::new(),
            snapshotter: self.snapshotter().await?,
        };
        for (layer, diff_id) in layers.into_iter().zip(diff_ids) {
            let name = chain_id(&image.top, &diff_id);
            // An existing snapshot may be garbage that is about to be collected.
            self.protect(&image.snapshotter, &name).await?;
            let request = self.request(api::StatSnapshotRequest {
                snapshotter: image.snapshotter.clone(),
                key: name.clone(),
            });
            if unless(Code::NotFound, self.snapshots().stat(request).await)?.is_none() {
                self.apply(&image, &layer, diff_id, &name).await?;
            }
            image.top = name;
        }
        self.keep_with(&image, "", &image.top).await?;
        Ok(image)
    }

    /// Creates the snapshot `name` from the image's top and a layer.
    /// What a failure leaves goes with the lease.
    async fn apply(&self, image: &Unpacked, layer: &Descriptor, diff_id: String, name: &str) -> Result<()> {
        // Some snapshotters recognise an extraction by this form.
        let key = format!("extract-{} {name}", self.lease);
        let request = self.request(api::PrepareSnapshotRequest {
            snapshotter: image.snapshotter.clone(),
            key: key.clone(),
            parent: image.top.clone(),
        });
        let mounts = self.snapshots().prepare(request).await?.into_inner().mounts;
        let request = self.request(ApplyRequest {
            diff: Some(layer.to_message()),
            mounts,
        });
        let response = DiffClient::new(self.channel.clone()).apply(request).await?;
        // Other images trust a snapshot by its name.
        if response.into_inner().applied.unwrap_or_default().digest != diff_id {
            return Err(Error::Layers(image.id.clone()));
        }
        let request = self.request(api::CommitSnapshotRequest {
            snapshotter: image.snapshotter.clone(),
            name: name.to_owned(),
            key,
        });
        unless(Code::AlreadyExists, self.snapshots().commit(request).await)?;
        self.label(
            &layer.digest,
            [("containerd.io/uncompressed".to_owned(), diff_id)].into(),
        )
        .await
    }

    /// Creates the read-only snapshot `key` of an image unless it exists, and returns its mounts.
    pub(crate) async fn view(&self, image: &Unpacked, key: &str) -> Result<Vec<Mount>> {
        self.protect(&image.snapshotter, key).await?;
        let request = self.request(api::ViewSnapshotRequest {
            snapshotter: image.snapshotter.clone(),
            key: key.to_owned(),
            parent: image.top.clone(),
        });
        unless(Code::AlreadyExists, self.snapshots().view(request).await)?;
        let request = self.request(api::MountsRequest {
            snapshotter: image.snapshotter.clone(),
            key: key.to_owned(),
        });
        Ok(self.snapshots().mounts(request).await?.into_inner().mounts)
    }

    /// Keeps a snapshot for as long as the image exists.
    /// Each one needs its own `suffix`, which is empty or `/NAME`.
    pub(crate) async fn keep_with(&self, image: &Unpacked, suffix: &str, key: &str) -> Result<()> {
        let label = format!("containerd.io/gc.ref.snapshot.{}{suffix}", image.snapshotter);
        self.label(&image.id, [(label, key.to_owned())].into()).await
    }

    fn snapshots(&self) -> SnapshotsClient<Channel> {
        SnapshotsClient::new(self.channel.clone())
    }
}
