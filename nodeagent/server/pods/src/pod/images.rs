//! Images of containers and of volumes: pull policies and back-off.

use super::action::ActionError;
use super::credentials;
use super::last_known::LastKnown;
use super::sandbox::sandbox_of;
use kubeclient::EventKind;
use nodeagent_core::{CredentialId, PodModel, with_default_tag};
use nodeagent_server_runtime::containerd::Preload;
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::runtime::{ImageInfo, RuntimeError};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const BACKOFF_INITIAL: Duration = Duration::from_secs(10);
const BACKOFF_MAX: Duration = Duration::from_secs(300);

/// An image that a pod needs.
#[derive(Clone, Copy)]
pub(super) struct ImageRequest<'a> {
    pub reference: &'a str,
    pub pull_policy: Option<&'a str>,
    /// The container that uses the image. `None` for an image volume.
    pub container: Option<&'a str>,
}

/// The image pull state of one pod.
#[derive(Default)]
pub(super) struct Pulls {
    failed: Mutex<BTreeMap<String, FailedPulls>>,
    /// The IDs of images that the pod was allowed to use.
    /// This lets its containers restart while Secrets can't be read.
    allowed: Mutex<BTreeSet<String>>,
    /// The pull Secrets, and the other objects that the start of a container needs.
    pub last_known: LastKnown,
    /// Cancelled when the pod terminates, which aborts pulls and other waits.
    pub ending: CancellationToken,
}

/// The consecutive failures for one image.
struct FailedPulls {
    count: u32,
    back_off_until: Instant,
    last_error: String,
}

/// Makes sure that the image is present, pulling it if the policy requires.
/// Returns early if the pod terminates.
pub(super) async fn ensure(
    context: &Context,
    model: &PodModel,
    wanted: ImageRequest<'_>,
    pulls: &Pulls,
) -> Result<ImageInfo, ActionError> {
    let fetched = tokio::select! {
        biased;
        () = pulls.ending.cancelled() => return Err(ActionError::ending()),
        fetched = fetch(context, model, wanted, pulls) => fetched,
    };
    let image = fetched.inspect_err(|error| {
        context.warn(
            model,
            wanted.container,
            "Failed",
            &format!("Error: {}", error.reason),
        )
    })?;
    pulls.allowed.lock().insert(image.id.clone());
    Ok(image)
}

async fn fetch(
    context: &Context,
    model: &PodModel,
    wanted: ImageRequest<'_>,
    pulls: &Pulls,
) -> Result<ImageInfo, ActionError> {
    let image = wanted.reference;
    let container = wanted.container;
    let tagged = with_default_tag(image).map_err(|error| {
        let text = format!(
            "Failed to apply default image tag {image:?}: couldn't parse image name {image:?}: {error}"
        );
        context.warn(model, container, "InspectFailed", &text);
        // A new name ends the wait.
        ActionError::new("InvalidImageName", text, 300)
    })?;
    let policy = match wanted.pull_policy {
        Some(policy) => policy,
        None if tagged.ends_with(":latest") => "Always",
        None => "IfNotPresent",
    };
    let inspect_error = |error: RuntimeError| {
        let text = format!("Failed to inspect image \"{image}\": {error}");
        context.warn(model, container, "InspectFailed", &text);
        ActionError::new("ImageInspectError", text, 5)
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
        // The pod may not use this image. Treat it as absent, so that the pod can't learn that
        // the node has the image.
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
            context.warn(model, container, "ErrImageNeverPull", &text);
            return Err(ActionError::new("ErrImageNeverPull", text, 10));
        }
    }
    if let Some((left, error)) = pulls.backing_off(image) {
        let text = format!("Back-off pulling image \"{image}\"");
        context.event(model, container, EventKind::Normal, "BackOff", text.clone());
        let seconds = i64::try_from(left.as_secs()).unwrap_or(300) + 1;
        return Err(ActionError::new(
            "ImagePullBackOff",
            format!("{text}: ErrImagePull: {error}"),
            seconds,
        ));
    }
    match pull(context, model, &pulls.last_known, wanted, &tagged).await {
        Ok(info) => {
            pulls.failed.lock().remove(image);
            Ok(info)
        }
        Err(error) => {
            let error = pull_error(&error);
            pulls.note_failure(image, &error);
            let text = format!("Failed to pull image \"{image}\": {error}");
            context.warn(model, container, "Failed", &text);
            // Retry soon, so that the status changes to `ImagePullBackOff`.
            Err(ActionError::new("ErrImagePull", error, 1))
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
    let was_allowed = pulls.allowed.lock().contains(&image.id);
    if was_allowed || context.image_records.allows(image, &[]).await? {
        return Ok(true);
    }
    let own = credentials::for_pod(context, model, &pulls.last_known, reference).await;
    let own: Vec<CredentialId> = own.into_iter().map(|found| found.id).collect();
    context.image_records.allows(image, &own).await
}

impl Pulls {
    /// Returns the remaining back-off for an image, and the error that caused it.
    fn backing_off(&self, image: &str) -> Option<(Duration, String)> {
        let all = self.failed.lock();
        let failed = all.get(image)?;
        let left = failed.back_off_until.saturating_duration_since(Instant::now());
        (!left.is_zero()).then(|| (left, failed.last_error.clone()))
    }

    fn note_failure(&self, image: &str, error: &str) {
        let mut all = self.failed.lock();
        let count = all.get(image).map_or(0, |failed| failed.count);
        let delay = (BACKOFF_INITIAL * 2_u32.pow(count.min(5))).min(BACKOFF_MAX);
        let failed = FailedPulls {
            count: count + 1,
            back_off_until: Instant::now() + delay,
            last_error: error.to_owned(),
        };
        all.insert(image.to_owned(), failed);
    }
}

async fn pull(
    context: &Context,
    model: &PodModel,
    known: &LastKnown,
    wanted: ImageRequest<'_>,
    tagged: &str,
) -> Result<ImageInfo, RuntimeError> {
    let image = wanted.reference;
    let container = wanted.container;
    let text = format!("Pulling image \"{image}\"");
    context.event(model, container, EventKind::Normal, "Pulling", text);
    let requested_at = Instant::now();
    let permit = context.pulls.acquire().await;
    let _permit = permit.map_err(|_| RuntimeError::Failed("the agent is stopping".to_owned()))?;
    let started = Instant::now();
    let before = match context.config.external_runtime {
        Some(_) => Some(context.runtime.list_images().await?),
        None => None,
    };
    let info = pull_with_any_credentials(context, model, known, tagged).await?;
    if before.is_some_and(|images| images.iter().all(|other| other.id != info.id)) {
        context.image_records.adopt(&info).await?;
    }
    let text = format!(
        "Successfully pulled image \"{image}\" in {} ({} including waiting). Image size: {} bytes.",
        time_since(started),
        time_since(requested_at),
        info.size_bytes
    );
    context.event(model, container, EventKind::Normal, "Pulled", text);
    Ok(info)
}

/// Pulls an image with the pod's credentials, then with the node's, then anonymously.
/// If all attempts fail, reports the error for each credential, as the kubelet does.
async fn pull_with_any_credentials(
    context: &Context,
    model: &PodModel,
    known: &LastKnown,
    image: &str,
) -> Result<ImageInfo, RuntimeError> {
    let records = &context.image_records;
    let sandbox = sandbox_of(context, model, 0);
    let mut errors = Vec::new();
    for credentials in credentials::for_pod(context, model, known, image).await {
        match records.pull(image, credentials, &sandbox).await {
            Ok(info) => return Ok(info),
            Err(error) => errors.push(error),
        }
    }
    for auth in credentials::for_node(context, image).await {
        match records.pull_for_all(image, Some(auth), &sandbox).await {
            Ok(info) => return Ok(info),
            Err(error) => errors.push(error),
        }
    }
    let pulled = records.pull_for_all(image, None, &sandbox).await;
    pulled.map_err(|error| aggregate(&errors).map_or(error, RuntimeError::Failed))
}

fn time_since(start: Instant) -> String {
    duration::format(i64::try_from(start.elapsed().as_millis() * 1_000_000).unwrap_or(i64::MAX))
}

fn pull_error(error: &RuntimeError) -> String {
    match error {
        RuntimeError::Failed(text) => text.clone(),
        other => other.with_code(),
    }
}

/// Joins the distinct error messages in the format of upstream's `Aggregate`.
fn aggregate(errors: &[RuntimeError]) -> Option<String> {
    let mut seen = BTreeSet::new();
    let texts = errors.iter().map(pull_error);
    let mut texts: Vec<String> = texts.filter(|text| seen.insert(text.clone())).collect();
    if texts.len() > 1 {
        return Some(format!("[{}]", texts.join(", ")));
    }
    texts.pop()
}

#[cfg(test)]
mod tests {
    use super::{RuntimeError, aggregate};

    #[test]
    fn each_different_error_is_shown_once() {
        let errors = ["401", "401", "403"].map(|text| RuntimeError::Failed(text.to_owned()));
        assert_eq!(aggregate(&errors[..2]).as_deref(), Some("401"));
        assert_eq!(aggregate(&errors).as_deref(), Some("[401, 403]"));
    }
}
