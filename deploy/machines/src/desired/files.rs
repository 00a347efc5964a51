//! The contents of the files that the servers' settings name.
//!
//! They may hold credentials, so they are in a Secret, which is encrypted in the store. The state has their
//! digests. So permission to write that Secret isn't permission to change a server's files.

use super::settings::{self, Settings};
use crate::permissions::{SYSTEM, create};
use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::path::Path;
use trireme_config::api::with_retries;
use trireme_config::flags::Server;
use trireme_config::pki;

/// The API server knows this name too, and always encrypts it with the cluster's own key.
const SECRET: &str = "trireme-settings-files";

/// Contents by their digests.
#[derive(Clone, Default)]
pub struct Contents(BTreeMap<String, Vec<u8>>);

pub fn digest(content: &[u8]) -> String {
    hex::encode(Sha256::digest(content))
}

/// Returns a server's shared settings, and reads the files that they name.
pub fn settings_of(server: &Server) -> anyhow::Result<(Settings, Contents)> {
    let mut files = BTreeMap::new();
    let mut contents = Contents::default();
    for (path, content) in crate::named_files::collect(server, Path::new("/"))?.contents() {
        // Each server renews its own certificates, even if a webhook's kubeconfig names them.
        if pki::file_names().all(|name| server.keys.pki.join(name) != path) {
            files.insert(path.to_owned(), digest(&content));
            contents.0.insert(digest(&content), content);
        }
    }
    let values = settings::for_server(server)?;
    Ok((Settings { values, files }, contents))
}

impl Contents {
    /// Reads the cluster's copies.
    pub async fn fetch(admin: &kube::Client) -> anyhow::Result<Self> {
        let secrets = secrets(admin);
        let data = with_retries(|| secrets.get_opt(SECRET))
            .await?
            .and_then(|secret| secret.data);
        let contents = data.into_iter().flatten().map(|(_, content)| content.0);
        Ok(Self(
            contents.map(|content| (digest(&content), content)).collect(),
        ))
    }

    /// Finds the files of earlier settings, in the cluster or on this machine.
    /// The cluster keeps only the last ones, because they may have keys that were retired.
    pub async fn recover(admin: &kube::Client, settings: &Settings) -> anyhow::Result<Self> {
        let mut contents = Self::fetch(admin).await?;
        for (path, wanted) in &settings.files {
            if contents.get(wanted).is_none() {
                let content = disk::read(path)?.filter(|content| digest(content) == *wanted);
                let content = content.with_context(|| {
                    format!(
                        "the cluster no longer has that revision's {}; put the file back on this machine",
                        path.display()
                    )
                })?;
                contents.0.insert(wanted.clone(), content);
            }
        }
        Ok(contents)
    }

    pub fn get(&self, digest: &str) -> Option<&[u8]> {
        self.0.get(digest).map(Vec::as_slice)
    }

    /// Like [`Contents::get`], for the file at `path`.
    pub fn require(&self, path: &Path, digest: &str) -> anyhow::Result<&[u8]> {
        self.get(digest).with_context(|| {
            format!(
                "the Secret {SECRET} lacks the content of {}; run `trireme apply` again",
                path.display()
            )
        })
    }

    /// Gives the cluster the copies that it lacks for `new`, and removes those that neither `new`
    /// nor `kept` needs.
    pub async fn publish(
        &self,
        admin: &kube::Client,
        new: &Settings,
        kept: &[&Settings],
    ) -> anyhow::Result<()> {
        if new.files.is_empty() && kept.iter().all(|settings| settings.files.is_empty()) {
            return Ok(());
        }
        let present = Self::fetch(admin).await?;
        let mut data = Map::new();
        for (path, digest) in &new.files {
            if present.get(digest).is_none() {
                let content = self.get(digest);
                ensure!(content.is_some(), "{} has changed", path.display());
                data.insert(digest.clone(), content.map(|bytes| STANDARD.encode(bytes)).into());
            }
        }
        for digest in present.0.keys() {
            let all = kept.iter().copied().chain([new]);
            if all
                .flat_map(|settings| settings.files.values())
                .all(|other| other != digest)
            {
                data.insert(digest.clone(), Value::Null);
            }
        }
        if data.is_empty() {
            return Ok(());
        }
        let secrets = secrets(admin);
        let parameters = PatchParams::default();
        create(
            &secrets,
            json!({"metadata": {"name": SECRET, "namespace": SYSTEM}}),
        )
        .await?;
        let patch = Patch::Merge(json!({"data": data}));
        with_retries(|| secrets.patch(SECRET, &parameters, &patch))
            .await
            .map(drop)
    }
}

fn secrets(admin: &kube::Client) -> Api<Secret> {
    Api::namespaced(admin.clone(), SYSTEM)
}
