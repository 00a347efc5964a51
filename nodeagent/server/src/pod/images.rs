//! Images of containers and of volumes: pull policies, back-off, credentials.

use super::steps::Failure;
use crate::containerd::Preload;
use crate::context::Context;
use crate::image_records::PullCredentials;
use crate::runtime::{ImageInfo, RegistryAuth, RuntimeError};
use base64::Engine as _;
use k8s_openapi::api::core::v1::Secret;
use kubeclient::EventKind;
use nodeagent_core::{CredentialId, PodModel, references};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const BACKOFF_INITIAL: Duration = Duration::from_secs(10);
const BACKOFF_MAX: Duration = Duration::from_secs(300);
/// Credentials of one pod for one registry. Further ones aren't tried.
const MAX_CREDENTIALS: usize = 32;

/// An image that a pod needs.
#[derive(Clone, Copy)]
pub(super) struct Wanted<'a> {
    pub reference: &'a str,
    pub pull_policy: Option<&'a str>,
    /// The container whose image it is; `None` for an image that is a volume.
    pub container: Option<&'a str>,
}

/// What is remembered about the pulls of a pod.
#[derive(Default)]
pub(super) struct Pulls {
    /// For each image, the number of consecutive failures and the end of the back-off.
    failed: Mutex<BTreeMap<String, (u32, Instant)>>,
    /// The ids of images that the pod was allowed to use. Its containers can restart while Secrets can't be read.
    allowed: Mutex<BTreeSet<String>>,
    /// The pod is on its way out: nothing is waited for any more.
    pub ending: CancellationToken,
}

/// The image is there when this returns. A pod that ends doesn't wait for a pull.
pub(super) async fn ensure(
    context: &Context,
    model: &PodModel,
    wanted: Wanted<'_>,
    pulls: &Pulls,
) -> Result<ImageInfo, Failure> {
    tokio::select! {
        biased;
        () = pulls.ending.cancelled() => Err(Failure::ending()),
        image = fetch(context, model, wanted, pulls) => image.inspect(|image| {
            pulls.allowed().insert(image.id.clone());
        }),
    }
}

async fn fetch(
    context: &Context,
    model: &PodModel,
    wanted: Wanted<'_>,
    pulls: &Pulls,
) -> Result<ImageInfo, Failure> {
    let (image, container) = (wanted.reference, wanted.container);
    let policy = match wanted.pull_policy {
        Some(policy) => policy,
        None if is_latest(image) => "Always",
        None => "IfNotPresent",
    };
    let inspect_error = |error: RuntimeError| {
        let text = format!("Failed to inspect image \"{image}\": {error}");
        Failure::new("ImageInspectError", text, 5)
    };
    let look = async || context.runtime.image(image).await.map_err(inspect_error);
    let mut present = look().await?;
    if present.is_none() && *context.images.borrow() != Preload::Complete {
        // The image may be in an archive that hasn't been imported yet.
        context.preloaded(Preload::Complete).await;
        present = look().await?;
    }
    if let Some(found) = &present
        && policy != "Always"
        && !may_use(context, model, image, found, pulls)
            .await
            .map_err(inspect_error)?
    {
        // The pod doesn't learn that the image is here.
        present = None;
    }
    match (policy, present) {
        ("Always", _) | ("IfNotPresent", None) => {}
        (_, Some(present)) => {
            let text = format!(
                "Container image \"{image}\" already present on machine and can be accessed by the pod"
            );
            context.event(model, container, EventKind::Normal, "Pulled", text);
            return Ok(present);
        }
        (_, None) => {
            let text = format!("Container image \"{image}\" is not present with pull policy of Never");
            let reason = "ErrImageNeverPull";
            context.event(model, container, EventKind::Warning, reason, text.clone());
            return Err(Failure::new("ErrImageNeverPull", text, 10));
        }
    }
    if let Some(left) = pulls.backing_off(image) {
        let text = format!("Back-off pulling image \"{image}\"");
        context.event(model, container, EventKind::Normal, "BackOff", text.clone());
        let seconds = i64::try_from(left.as_secs()).unwrap_or(300) + 1;
        return Err(Failure::new("ImagePullBackOff", text, seconds));
    }
    match pull(context, model, wanted).await {
        Ok(info) => {
            pulls.locked().remove(image);
            Ok(info)
        }
        Err(error) => {
            pulls.note_failure(image);
            let text = format!("Failed to pull image \"{image}\": {error}");
            context.event(model, container, EventKind::Warning, "Failed", text.clone());
            let short = "Error: ErrImagePull".to_owned();
            context.event(model, container, EventKind::Warning, "Failed", short);
            // Soon again, when it will be seen to be backing off.
            Err(Failure::new("ErrImagePull", text, 1))
        }
    }
}

/// Whether the pod may use an image that is present without asking its registry.
async fn may_use(
    context: &Context,
    model: &PodModel,
    reference: &str,
    image: &ImageInfo,
    pulls: &Pulls,
) -> Result<bool, RuntimeError> {
    let was_allowed = pulls.allowed().contains(&image.id);
    if was_allowed || context.image_records.allows(context, image, &[]).await? {
        return Ok(true);
    }
    let own = credentials(context, model, reference).await;
    let own: Vec<CredentialId> = own.into_iter().map(|found| found.id).collect();
    context.image_records.allows(context, image, &own).await
}

impl Pulls {
    fn allowed(&self) -> std::sync::MutexGuard<'_, BTreeSet<String>> {
        self.allowed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn locked(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, (u32, Instant)>> {
        self.failed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn backing_off(&self, image: &str) -> Option<Duration> {
        let until = self.locked().get(image).map(|(_, until)| *until)?;
        until
            .checked_duration_since(Instant::now())
            .filter(|left| !left.is_zero())
    }

    fn note_failure(&self, image: &str) {
        let mut failed = self.locked();
        let failures = failed.get(image).map_or(0, |(n, _)| *n);
        let delay = (BACKOFF_INITIAL * 2_u32.pow(failures.min(5))).min(BACKOFF_MAX);
        failed.insert(image.to_owned(), (failures + 1, Instant::now() + delay));
    }
}

async fn pull(context: &Context, model: &PodModel, wanted: Wanted<'_>) -> Result<ImageInfo, RuntimeError> {
    let (image, container) = (wanted.reference, wanted.container);
    let asked = Instant::now();
    let permit = context.pulls.acquire().await;
    let _permit = permit.map_err(|_| RuntimeError::Failed("the agent is stopping".to_owned()))?;
    let text = format!("Pulling image \"{image}\"");
    context.event(model, container, EventKind::Normal, "Pulling", text);
    let started = Instant::now();
    let info = pull_with_any_credentials(context, model, image).await?;
    let text = format!(
        "Successfully pulled image \"{image}\" in {:.3}s ({:.3}s including waiting). Image size: {} bytes.",
        started.elapsed().as_secs_f64(),
        asked.elapsed().as_secs_f64(),
        info.size_bytes
    );
    context.event(model, container, EventKind::Normal, "Pulled", text);
    Ok(info)
}

/// Tries the pod's credentials, then none. The first error is reported.
async fn pull_with_any_credentials(
    context: &Context,
    model: &PodModel,
    image: &str,
) -> Result<ImageInfo, RuntimeError> {
    let mut first_error = None;
    for credentials in credentials(context, model, image).await {
        match context.image_records.pull(context, image, credentials).await {
            Ok(info) => return Ok(info),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    let pulled = context.image_records.pull_anonymously(context, image).await;
    pulled.map_err(|error| first_error.unwrap_or(error))
}

/// No tag, or the tag `latest`, and no digest.
fn is_latest(image: &str) -> bool {
    if image.contains('@') {
        return false;
    }
    let name = image.rsplit('/').next().unwrap_or(image);
    name.split_once(':').is_none_or(|(_, tag)| tag == "latest")
}

#[derive(Deserialize)]
struct DockerConfig {
    #[serde(default)]
    auths: BTreeMap<String, DockerAuth>,
}

#[derive(Deserialize)]
struct DockerAuth {
    #[serde(default)]
    username: String,
    #[serde(default)]
    password: String,
    #[serde(default)]
    auth: String,
    #[serde(default, rename = "identitytoken")]
    identity_token: String,
}

async fn credentials(context: &Context, model: &PodModel, image: &str) -> Vec<PullCredentials> {
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    for name in references(model).pull_secrets {
        if !seen.insert(name.clone()) {
            continue;
        }
        match context.objects.secret(&model.namespace, &name).await {
            Ok(Some(secret)) => found.extend(from_secret(&secret, image)),
            Ok(None) => {
                let text = format!("Unable to retrieve some image pull secrets ({name})");
                let reason = "FailedToRetrieveImagePullSecret";
                context.event(model, None, EventKind::Warning, reason, text);
            }
            Err(error) => tracing::warn!(%error, secret = %name, "pull secret cannot be read"),
        }
        found.truncate(MAX_CREDENTIALS);
    }
    found
}

fn from_secret(secret: &Secret, image: &str) -> Vec<PullCredentials> {
    let data = secret.data.as_ref();
    let auths = if let Some(bytes) = data.and_then(|d| d.get(".dockerconfigjson")) {
        serde_json::from_slice::<DockerConfig>(&bytes.0)
            .map(|c| c.auths)
            .ok()
    } else {
        let bytes = data.and_then(|d| d.get(".dockercfg"));
        bytes.and_then(|b| serde_json::from_slice(&b.0).ok())
    };
    let host = registry_host(image);
    auths
        .into_iter()
        .flatten()
        .filter(|(server, _)| server_host(server) == host)
        .map(|(_, auth)| decode(auth))
        .map(|auth| PullCredentials {
            id: CredentialId {
                secret_uid: secret.metadata.uid.clone(),
                hash: hash(host, &auth),
            },
            auth,
        })
        .collect()
}

fn hash(registry: &str, auth: &RegistryAuth) -> String {
    let mut hash = Sha256::new();
    for part in [registry, &auth.username, &auth.password, &auth.identity_token] {
        hash.update(Sha256::digest(part));
    }
    hex::encode(hash.finalize())
}

fn decode(auth: DockerAuth) -> RegistryAuth {
    let (mut username, mut password) = (auth.username, auth.password);
    let decoded = base64::engine::general_purpose::STANDARD
        .decode(auth.auth.trim())
        .ok()
        .and_then(|bytes| String::from_utf8(bytes).ok());
    if let Some((user, pass)) = decoded.as_deref().and_then(|text| text.split_once(':'))
        && username.is_empty()
    {
        (username, password) = (user.to_owned(), pass.to_owned());
    }
    RegistryAuth {
        username,
        password,
        identity_token: auth.identity_token,
    }
}

/// `docker.io` for names without a host.
fn registry_host(image: &str) -> &str {
    match image.split_once('/') {
        Some((host, _)) if host.contains('.') || host.contains(':') || host == "localhost" => host,
        _ => "docker.io",
    }
}

fn server_host(server: &str) -> &str {
    let host = server
        .trim_start_matches("https://")
        .trim_start_matches("http://");
    let host = host.split('/').next().unwrap_or(host);
    if host == "index.docker.io" {
        "docker.io"
    } else {
        host
    }
}

#[cfg(test)]
mod tests {
    use super::{is_latest, registry_host, server_host};

    #[test]
    fn names_say_their_registry_and_whether_they_move() {
        assert!(is_latest("busybox") && is_latest("host:5000/a/b:latest"));
        assert!(!is_latest("busybox:1") && !is_latest("a@sha256:00"));
        assert_eq!(registry_host("library/nginx"), "docker.io");
        assert_eq!(registry_host("host:5000/nginx"), "host:5000");
        assert_eq!(server_host("https://index.docker.io/v1/"), "docker.io");
    }
}
