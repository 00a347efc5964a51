//! Pulls images, and persists the [`ImageAccess`] records of which images are private and who may use them.

use crate::context::Context;
use crate::runtime::{ImageInfo, Result, RuntimeError};
use nodeagent_core::{CredentialId, ImageAccess, NamedImage, PullId, RegistryAuth};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::{Arc, Weak};
use tokio::sync::{Mutex, MutexGuard};

const FILE: &str = "image-access.json";

/// Credentials from a pod's pull secret.
pub(crate) struct PullCredentials {
    pub id: CredentialId,
    pub auth: RegistryAuth,
}

#[derive(Default)]
pub(crate) struct ImageRecords(Mutex<State>);

#[derive(Default)]
struct State {
    is_loaded: bool,
    access: ImageAccess,
    /// The records as they are on disk. `None` if the last write may have failed.
    saved: Option<ImageAccess>,
    /// The pulls in progress. A pull's weak reference is dead once it has finished or was cancelled.
    running: BTreeMap<PullId, Weak<()>>,
}

impl ImageRecords {
    /// Whether a pod with these credentials may use the image without a pull.
    pub async fn allows(
        &self,
        context: &Context,
        image: &ImageInfo,
        credentials: &[CredentialId],
    ) -> Result<bool> {
        Ok(self
            .state(context)
            .await?
            .access
            .allows(named(image), credentials))
    }

    /// Pulls with the node's credentials or with none, so the image is open to all pods.
    pub async fn pull_for_all(
        &self,
        context: &Context,
        reference: &str,
        auth: Option<RegistryAuth>,
    ) -> Result<ImageInfo> {
        let id = context.runtime.pull_image(reference, auth).await?;
        let image = pulled(context, &id, reference).await?;
        self.open(context, &image).await?;
        Ok(image)
    }

    pub async fn pull(
        &self,
        context: &Context,
        reference: &str,
        credentials: PullCredentials,
    ) -> Result<ImageInfo> {
        let running = Arc::new(());
        let pull = {
            let mut state = self.state(context).await?;
            let present = context.runtime.list_images().await?;
            let present: Vec<_> = present.iter().map(named).collect();
            let pull = state.access.begin(reference, &present);
            state.running.insert(pull, Arc::downgrade(&running));
            state.save(context).await?;
            pull
        };
        let result = match context
            .runtime
            .pull_image(reference, Some(credentials.auth))
            .await
        {
            Ok(id) => Ok(pulled(context, &id, reference).await?),
            // The pull may have succeeded, so keep its record for `tidy` to resolve.
            Err(error @ (RuntimeError::Unavailable(_) | RuntimeError::TimedOut)) => return Err(error),
            Err(error) => Err(error),
        };
        let mut state = self.state(context).await?;
        match &result {
            Ok(image) => state.access.succeeded(pull, &image.id, credentials.id),
            Err(_) => state.access.failed(pull),
        }
        state.save(context).await?;
        result
    }

    /// Lets all pods use the image.
    pub async fn open(&self, context: &Context, image: &ImageInfo) -> Result<()> {
        let mut state = self.state(context).await?;
        state.access.open(&image.id);
        state.save(context).await
    }

    /// See [`ImageAccess::adopt`].
    pub async fn adopt(&self, context: &Context, image: &ImageInfo) -> Result<()> {
        let mut state = self.state(context).await?;
        state.access.adopt(&image.id);
        state.save(context).await
    }

    /// Returns the IDs of the images that the agent pulled into a shared runtime.
    pub async fn own(&self, context: &Context) -> Result<BTreeSet<String>> {
        Ok(self.state(context).await?.access.own().clone())
    }

    /// See [`ImageAccess::tidy`].
    pub async fn tidy(&self, context: &Context) -> Result<()> {
        // List the images under the lock, so that no record is newer than the list.
        let mut state = self.state(context).await?;
        let State { access, running, .. } = &mut *state;
        running.retain(|_, pull| pull.strong_count() > 0);
        let present = context.runtime.list_images().await?;
        let present: Vec<_> = present.iter().map(named).collect();
        access.tidy(&present, |pull| running.contains_key(&pull));
        state.save(context).await
    }

    async fn state(&self, context: &Context) -> Result<MutexGuard<'_, State>> {
        let mut state = self.0.lock().await;
        if !state.is_loaded {
            state.access = match context.host.read_file(&context.config.data_dir.join(FILE)).await {
                Ok(text) => serde_json::from_slice(&text).unwrap_or_else(|_| {
                    tracing::error!("failed to parse {FILE}; images from registries are pulled again");
                    ImageAccess::unknown()
                }),
                Err(error) if error.kind() == ErrorKind::NotFound => ImageAccess::default(),
                Err(error) => return Err(RuntimeError::Failed(format!("failed to read {FILE}: {error}"))),
            };
            state.saved = Some(state.access.clone());
            state.is_loaded = true;
        }
        Ok(state)
    }
}

impl State {
    async fn save(&mut self, context: &Context) -> Result<()> {
        if self.saved.as_ref() == Some(&self.access) {
            return Ok(());
        }
        self.saved = None;
        let text = serde_json::to_vec(&self.access).expect("keys are strings and numbers");
        let written = context
            .host
            .replace_file(&context.config.data_dir.join(FILE), &text)
            .await;
        written.map_err(|error| RuntimeError::Failed(format!("failed to write {FILE}: {error}")))?;
        self.saved = Some(self.access.clone());
        Ok(())
    }
}

async fn pulled(context: &Context, id: &str, reference: &str) -> Result<ImageInfo> {
    let found = context.runtime.image(id).await?;
    found.ok_or_else(|| RuntimeError::NotFound(format!("image {reference} is missing after it was pulled")))
}

fn named(image: &ImageInfo) -> NamedImage<'_> {
    NamedImage {
        id: &image.id,
        tags: &image.tags,
        digests: &image.digests,
    }
}
