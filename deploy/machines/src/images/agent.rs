//! A client for the images of one node.

use super::catalog::Catalog;
use crate::access::Access;
use anyhow::{Context as _, bail, ensure};
use http::{Method, Request};
use http_body_util::BodyExt as _;
use k8s_openapi::api::core::v1::Node;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;
use trireme_config::api::{self, get};

/// Timeout for one request. It allows for several gigabytes over a slow network.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1800);

pub struct Agent {
    client: kube::Client,
    /// Empty until the node has reported it.
    pub architecture: String,
}

impl Agent {
    pub fn new(access: &Access, node: &Node) -> anyhow::Result<Self> {
        let address = api::internal_address(node).context("the node has no internal IP address")?;
        let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
        Ok(Self {
            client: access.client_of(&format!("{address}:10250"))?,
            architecture: info.map(|info| info.architecture.clone()).unwrap_or_default(),
        })
    }

    /// Uploads an archive for the agent to import. Returns the image names.
    pub async fn send(&self, archive: &[u8]) -> anyhow::Result<Vec<String>> {
        Ok(serde_json::from_str(
            &self.request(Method::POST, "/images/import", archive).await?,
        )?)
    }

    pub async fn archives(&self) -> anyhow::Result<Vec<String>> {
        Ok(serde_json::from_str(
            &get(&self.client, "/images/archives").await?,
        )?)
    }

    /// Returns the ID of each name's image.
    pub async fn names(&self) -> anyhow::Result<BTreeMap<String, String>> {
        Ok(serde_json::from_str(&get(&self.client, "/images/names").await?)?)
    }

    pub async fn download(&self, archive: &str) -> anyhow::Result<Vec<u8>> {
        let request = Request::get(format!("/images/archives/{archive}")).body(Vec::new().into())?;
        let reading = async { self.client.send(request).await?.into_body().collect().await };
        let content = Vec::from(timeout(REQUEST_TIMEOUT, reading).await??.to_bytes());
        ensure!(
            super::file_name(&content) == archive,
            "the node has no intact copy of {archive}"
        );
        Ok(content)
    }

    pub async fn remove(&self, name: &str) -> anyhow::Result<()> {
        let path = format!("/images/names/{}", utf8_percent_encode(name, NON_ALPHANUMERIC));
        self.request(Method::DELETE, &path, &[]).await.map(drop)
    }

    /// Removes the names and the archives that the cluster no longer wants.
    pub async fn prune(&self, catalog: &Catalog) -> anyhow::Result<()> {
        self.prune_among(&self.archives().await?, catalog).await
    }

    /// Like [`Self::prune`], but leaves alone what the node has got since it listed `present`.
    pub async fn prune_among(&self, present: &[String], catalog: &Catalog) -> anyhow::Result<()> {
        let surplus = catalog.for_architecture(&self.architecture).surplus(present);
        for name in &surplus.names {
            self.remove(name).await?;
        }
        for archive in &surplus.archives {
            self.request(Method::DELETE, &format!("/images/archives/{archive}"), &[])
                .await?;
        }
        Ok(())
    }

    async fn request(&self, method: Method, path: &str, body: &[u8]) -> anyhow::Result<String> {
        let request = Request::builder().method(method).uri(path).body(body.to_vec())?;
        match timeout(REQUEST_TIMEOUT, self.client.request_text(request)).await {
            Ok(response) => Ok(response?),
            Err(_) => bail!(
                "the request takes longer than {} minutes",
                REQUEST_TIMEOUT.as_secs() / 60
            ),
        }
    }
}

/// Whether the agent has responded with this error. Any other error means that it wasn't reached.
pub fn is_rejection(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(kube::Error::Api(_)))
}

/// Whether the agent has found no image for its architecture in an archive.
pub fn is_foreign(error: &anyhow::Error) -> bool {
    is_rejection(error) && format!("{error:#}").contains("there is no image for this machine's platform")
}
