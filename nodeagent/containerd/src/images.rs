//! Imports, exports, lists and removes images.

use crate::archive::{Archive, append};
use crate::client::Client;
use crate::content::Resolved;
use crate::error::{Error, Result, unless};
use crate::oci::{self, Config, Descriptor};
use prost_types::FieldMask;
use proto::containerd::services::images::v1::{self as api, images_client::ImagesClient};
use proto::cri::{self, image_service_client::ImageServiceClient};
use serde_json::json;
use std::collections::BTreeSet;
use std::env::consts::ARCH;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Code;
use tonic::transport::Channel;

/// How long an import waits until the CRI has its images. The CRI ignores some, such as artifacts.
const CRI_TIMEOUT: Duration = Duration::from_secs(10);
const CRI_POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_LIST_BYTES: usize = 16 << 20;

impl Client {
    /// Imports and unpacks the named images that this machine can run. Returns their names.
    pub async fn import(&self, archive: &Archive) -> Result<Vec<String>> {
        let leased = self.leased().await?;
        let names = leased.import_leased(archive).await;
        leased.release().await;
        names
    }

    async fn import_leased(&self, archive: &Archive) -> Result<Vec<String>> {
        let repository = format!("import-{}", self.env.clock.now().strftime("%Y-%m-%d"));
        let named = archive.index.named(ARCH, &repository)?;
        for blob in archive.blobs.values() {
            self.write(blob).await?;
        }
        let has_names = !named.is_empty();
        let mut unpacked = Vec::new();
        for (name, target) in named {
            let Resolved { parents, manifest } = self.resolve(&target).await?;
            // It would take the name from an image that this machine can run.
            if self
                .json::<Config>(&manifest.config.digest)
                .await?
                .is_foreign(ARCH)
            {
                continue;
            }
            for (digest, labels) in parents {
                self.label(&digest, labels).await?;
            }
            unpacked.push((name, target, self.unpack(manifest).await?.id));
        }
        if has_names && unpacked.is_empty() {
            return Err(Error::Platform);
        }
        for (name, target, _) in &unpacked {
            self.set_name(name, target).await?;
        }
        let mut names = Vec::new();
        let deadline = Instant::now() + CRI_TIMEOUT;
        for (name, _, id) in unpacked {
            if timeout_at(deadline, self.wait_for_cri(&name, &id)).await.is_err() {
                tracing::warn!(image = %name, "failed to find an imported image through the CRI");
            }
            names.push(name);
        }
        Ok(names)
    }

    async fn set_name(&self, name: &str, target: &Descriptor) -> Result<()> {
        let image = Some(api::Image {
            name: name.to_owned(),
            target: Some(target.to_message()),
        });
        let request = self.request(api::CreateImageRequest { image: image.clone() });
        if unless(Code::AlreadyExists, self.images().create(request).await)?.is_none() {
            let update_mask = Some(FieldMask {
                paths: vec!["target".to_owned()],
            });
            let request = self.request(api::UpdateImageRequest { image, update_mask });
            self.images().update(request).await?;
        }
        Ok(())
    }

    /// The CRI learns of a name by an event, and would pull the image until then.
    /// If it isn't up, it reads all names when it starts.
    async fn wait_for_cri(&self, name: &str, id: &str) {
        // Pods find only complete names.
        if oci::full_name(name) != name || name.contains('@') {
            return;
        }
        while let Ok(tags) = self.tags(id).await
            && !tags.iter().any(|tag| tag == name)
        {
            sleep(CRI_POLL_INTERVAL).await;
        }
    }

    /// Returns the tags under which the CRI has an image.
    async fn tags(&self, id: &str) -> Result<Vec<String>> {
        let image = Some(cri::ImageSpec {
            image: id.to_owned(),
            ..Default::default()
        });
        let request = cri::ImageStatusRequest {
            image,
            verbose: false,
        };
        let response = ImageServiceClient::new(self.channel.clone())
            .image_status(request)
            .await?;
        Ok(response.into_inner().image.unwrap_or_default().repo_tags)
    }

    /// Returns what a name or an ID refers to.
    pub(crate) async fn target(&self, name: &str) -> Result<Descriptor> {
        let request = self.request(api::GetImageRequest {
            name: name.to_owned(),
        });
        let mut response = self.images().get(request).await;
        // An image that has replaced another under the same name has no record of its ID.
        if matches!(&response, Err(status) if status.code() == Code::NotFound)
            && let Some(name) = self.tags(name).await?.pop()
        {
            response = self
                .images()
                .get(self.request(api::GetImageRequest { name }))
                .await;
        }
        let image = response?.into_inner().image.unwrap_or_default();
        Ok(Descriptor::from_message(image.target.unwrap_or_default()))
    }

    /// Returns an OCI archive of an image, with the blobs for this machine.
    pub async fn export(&self, name: &str) -> Result<Vec<u8>> {
        let mut target = self.target(name).await?;
        target.annotations = [(oci::NAME.to_owned(), name.to_owned())].into();
        let Resolved { parents, manifest } = self.resolve(&target).await?;
        let mut digests = BTreeSet::from([manifest.config.digest]);
        digests.extend(parents.into_iter().map(|(digest, _)| digest));
        digests.extend(manifest.layers.into_iter().map(|layer| layer.digest));
        let mut tar = tar::Builder::new(Vec::new());
        append(&mut tar, "oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#)?;
        let index = json!({"schemaVersion": 2, "manifests": [target]});
        append(&mut tar, "index.json", index.to_string().as_bytes())?;
        for digest in digests {
            let content = self.read(&digest, usize::MAX).await?;
            append(&mut tar, &format!("blobs/{}", digest.replace(':', "/")), &content)?;
        }
        Ok(tar.into_inner()?)
    }

    /// Returns all names, each with the digest of its manifest or index.
    pub async fn list(&self) -> Result<Vec<(String, String)>> {
        let images = self.images().list(self.request(())).await?.into_inner().images;
        Ok(images
            .into_iter()
            .map(|image| (image.name, image.target.unwrap_or_default().digest))
            .collect())
    }

    /// Removes a name if it exists, and waits until what only it has kept is collected.
    pub async fn remove(&self, name: &str) -> Result<()> {
        let request = self.request(api::DeleteImageRequest {
            name: name.to_owned(),
            sync: true,
        });
        unless(Code::NotFound, self.images().delete(request).await)?;
        Ok(())
    }

    fn images(&self) -> ImagesClient<Channel> {
        ImagesClient::new(self.channel.clone()).max_decoding_message_size(MAX_LIST_BYTES)
    }
}
