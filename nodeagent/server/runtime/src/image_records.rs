//! Pulls images, and persists the [`ImageAccess`] records of which images are private and who may use them.

use crate::runtime::{ImageInfo, Result, Runtime, RuntimeError};
use disk::{Checkpoint, CheckpointError};
use nodeagent_core::{CredentialId, ImageAccess, NamedImage, PullId, RegistryAuth, SandboxConfig};
use nodeagent_server_host::host::NodeHost;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Weak};
use tokio::sync::{Mutex, MutexGuard};

const FILE: &str = "image-access.json";
const REMEDY: &str = "the agent rebuilds it by asking the registries again who may use their images";

pub fn file(data_dir: &Path) -> Checkpoint<ImageAccess> {
    Checkpoint::new(data_dir.join(FILE), REMEDY)
}

/// Credentials from a pod's pull secret.
pub struct PullCredentials {
    pub id: CredentialId,
    pub auth: RegistryAuth,
}

pub struct ImageRecords {
    runtime: Arc<dyn Runtime>,
    host: Arc<dyn NodeHost>,
    file: Checkpoint<ImageAccess>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_loaded: bool,
    access: ImageAccess,
    /// The records as they are on disk. `None` if the last write may have failed.
    saved: Option<ImageAccess>,
    /// The pulls in progress. A pull's weak reference can't be upgraded once the pull has
    /// finished or was cancelled.
    running: BTreeMap<PullId, Weak<()>>,
}

impl ImageRecords {
    pub fn new(runtime: Arc<dyn Runtime>, host: Arc<dyn NodeHost>, data_dir: &Path) -> Self {
        Self {
            runtime,
            host,
            file: file(data_dir),
            state: Mutex::default(),
        }
    }

    /// Whether a pod with these credentials may use the image without a pull.
    pub async fn allows(&self, image: &ImageInfo, credentials: &[CredentialId]) -> Result<bool> {
        Ok(self.state().await?.access.allows(named(image), credentials))
    }

    /// Pulls an image with the node's credentials or anonymously. All pods may use such an image.
    pub async fn pull_for_all(
        &self,
        reference: &str,
        auth: Option<RegistryAuth>,
        sandbox: &SandboxConfig,
    ) -> Result<ImageInfo> {
        let id = self.runtime.pull_image(reference, auth, sandbox).await?;
        let image = self.pulled(&id, reference).await?;
        self.open(&image).await?;
        Ok(image)
    }

    pub async fn pull(
        &self,
        reference: &str,
        credentials: PullCredentials,
        sandbox: &SandboxConfig,
    ) -> Result<ImageInfo> {
        let running = Arc::new(());
        let pull = {
            let mut state = self.state().await?;
            let present = self.runtime.list_images().await?;
            let present: Vec<_> = present.iter().map(named).collect();
            let pull = state.access.begin(reference, &present);
            state.running.insert(pull, Arc::downgrade(&running));
            self.save(&mut state).await?;
            pull
        };
        let result = match self
            .runtime
            .pull_image(reference, Some(credentials.auth), sandbox)
            .await
        {
            Ok(id) => Ok(self.pulled(&id, reference).await?),
            // The pull may have succeeded anyway, so leave it recorded as pending.
            // `tidy` determines its outcome later.
            Err(error @ (RuntimeError::Unavailable(_) | RuntimeError::TimedOut)) => return Err(error),
            Err(error) => Err(error),
        };
        let mut state = self.state().await?;
        match &result {
            Ok(image) => state.access.succeeded(pull, &image.id, credentials.id),
            Err(_) => state.access.failed(pull),
        }
        self.save(&mut state).await?;
        result
    }

    /// Lets all pods use the image.
    pub async fn open(&self, image: &ImageInfo) -> Result<()> {
        let mut state = self.state().await?;
        state.access.open(&image.id);
        self.save(&mut state).await
    }

    /// See [`ImageAccess::adopt`].
    pub async fn adopt(&self, image: &ImageInfo) -> Result<()> {
        let mut state = self.state().await?;
        state.access.adopt(&image.id);
        self.save(&mut state).await
    }

    /// Returns the IDs of the images that the agent pulled into a shared runtime.
    pub async fn own(&self) -> Result<BTreeSet<String>> {
        Ok(self.state().await?.access.own().clone())
    }

    /// See [`ImageAccess::tidy`].
    pub async fn tidy(&self) -> Result<()> {
        // List the images under the lock, so that no record is newer than the list.
        let mut state = self.state().await?;
        let State { access, running, .. } = &mut *state;
        running.retain(|_, pull| pull.strong_count() > 0);
        let present = self.runtime.list_images().await?;
        let present: Vec<_> = present.iter().map(named).collect();
        access.tidy(&present, |pull| running.contains_key(&pull));
        self.save(&mut state).await
    }

    async fn state(&self) -> Result<MutexGuard<'_, State>> {
        let mut state = self.state.lock().await;
        if !state.is_loaded {
            state.access = match self.host.load_state(&self.file).await {
                Ok(access) => access.unwrap_or_default(),
                Err(error @ CheckpointError::Damaged { .. }) => {
                    tracing::error!(%error, "failed to load the records of private images");
                    ImageAccess::unknown()
                }
                Err(error) => return Err(RuntimeError::Failed(error.to_string())),
            };
            state.saved = Some(state.access.clone());
            state.is_loaded = true;
        }
        Ok(state)
    }

    async fn save(&self, state: &mut State) -> Result<()> {
        if state.saved.as_ref() == Some(&state.access) {
            return Ok(());
        }
        state.saved = None;
        let written = self.host.save_state(&self.file, &state.access).await;
        written.map_err(|error| RuntimeError::Failed(error.to_string()))?;
        state.saved = Some(state.access.clone());
        Ok(())
    }

    async fn pulled(&self, id: &str, reference: &str) -> Result<ImageInfo> {
        let found = self.runtime.image(id).await?;
        found.ok_or_else(|| {
            RuntimeError::NotFound(format!("image {reference} is missing after it was pulled"))
        })
    }
}

fn named(image: &ImageInfo) -> NamedImage<'_> {
    NamedImage {
        id: &image.id,
        tags: &image.tags,
        digests: &image.digests,
    }
}
