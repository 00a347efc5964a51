//! Mounts and unmounts volumes through CSI drivers.
//!
//! - Every request to a driver is recorded first, so that it can be undone after a crash.
//! - A request that the driver has refused for good isn't undone.
//!
//! Directories and files follow kubelet `pkg/volume/csi` (1.36).

use super::csi_records::{self, MOUNT};
use super::{MountError, csi_staging, ownership, tokens};
use crate::pod::directory;
use futures::future::{BoxFuture, join};
use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::api::storage::v1::{CSIDriver, CSIDriverSpec, VolumeAttachment, VolumeAttachmentStatus};
use kube::api::Api;
use nodeagent_core::{CsiRecord, CsiVolume, PodModel};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::csi::Driver;
use nodeagent_server_runtime::plugins::update_limits;
use proto::csi::{CapacityRange, NodeExpandVolumeRequest, NodePublishVolumeRequest, NodeStageVolumeRequest};
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const TOKENS: &str = "csi.storage.k8s.io/serviceAccount.tokens";
/// How long the first mount attempt waits for the volume to be attached, which takes several seconds. After that, the
/// mount is retried with the usual back-off.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);
const ATTACH_POLL: Duration = Duration::from_millis(250);

/// Does the work for drivers that belongs to no pod, until dropped.
pub fn maintain_drivers(context: Arc<Context>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        join(csi_staging::release_leftovers(&context), update_limits(&context)).await;
    })
}

/// Mounts the volume. Returns its path.
pub(super) async fn set_up(
    context: &Context,
    model: &PodModel,
    volume: &CsiVolume,
) -> Result<PathBuf, MountError> {
    let driver = find(context, &volume.driver)?;
    let driver_spec = driver_spec(context, volume).await?;
    if !volume.is_supported_by(&driver_spec) {
        return Err(MountError::LifecycleMode(
            volume.lifecycle_mode(),
            volume.driver.clone(),
        ));
    }
    let record = volume.record(&context.config.node_name, &driver_spec);
    let dir = csi_records::dir(context, &model.uid).join(&volume.name);
    let guard = context.csi_drivers.locks.lock(&record.unique_name()).await;
    if may_be_published(context, &dir).await {
        csi_records::save(context, &dir, &record).await?;
    } else {
        csi_records::save(context, &dir, &record.unpublished()).await?;
    }
    drop(guard);
    let publish_context = if record.attachment.is_empty() {
        HashMap::new()
    } else {
        // Report the volume as in use first, so that it can't be detached after we have seen it attached.
        report(context, &record.unique_name()).await?;
        let attached = attached(context, &record, &driver_spec).await;
        attached.map_err(|error| error.during("WaitForAttach", &volume.name))?
    };
    let _guard = context.csi_drivers.locks.lock(&record.unique_name()).await;
    let group = model.fs_group();
    let capability = Some(driver.capability(volume, group));
    let mut volume_context: HashMap<String, String> = volume.attributes.clone().into_iter().collect();
    let staging = csi_staging::path(context, &driver, &record);
    if !staging.is_empty() && !context.csi_drivers.staged.lock().contains(&record.unique_name()) {
        let request = NodeStageVolumeRequest {
            volume_id: volume.handle.clone(),
            publish_context: publish_context.clone(),
            staging_target_path: staging.clone(),
            volume_capability: capability.clone(),
            secrets: secrets(context, volume.stage_secret.as_ref()).await?,
            volume_context: volume_context.clone(),
        };
        let staged = csi_staging::stage(context, &driver, &record, request).await;
        staged.map_err(|error| error.during("MountDevice", &volume.name))?;
    }
    if driver_spec.pod_info_on_mount == Some(true) {
        volume_context.extend(volume.pod_info(model));
    }
    let target = dir.join(MOUNT);
    let mut publish_secrets = secrets(context, volume.publish_secret.as_ref()).await?;
    if let Some(tokens) = account_tokens(context, model, &driver_spec).await? {
        let destination = if driver_spec.service_account_token_in_secrets == Some(true) {
            &mut publish_secrets
        } else {
            &mut volume_context
        };
        destination.insert(TOKENS.to_owned(), tokens);
    }
    let request = NodePublishVolumeRequest {
        volume_id: volume.handle.clone(),
        publish_context,
        staging_target_path: staging,
        target_path: target.to_string_lossy().into_owned(),
        volume_capability: capability,
        readonly: volume.read_only,
        secrets: publish_secrets,
        volume_context,
    };
    publish(context, &driver, &dir, &record, request).await?;
    let policy = driver_spec.fs_group_policy.as_deref();
    let given = !driver.applies_fs_group() && !volume.read_only && volume.needs_fs_group(policy);
    if given && let Some(ownership) = ownership(model) {
        context.host.apply_fs_group(&target, ownership).await?;
    }
    Ok(target)
}

async fn publish(
    context: &Context,
    driver: &Driver,
    dir: &Path,
    record: &CsiRecord,
    request: NodePublishVolumeRequest,
) -> Result<(), MountError> {
    let is_first = !may_be_published(context, dir).await;
    csi_records::save(context, dir, record).await?;
    let published = driver.publish(request).await;
    if is_first && published.as_ref().is_err_and(|error| error.is_final()) {
        csi_records::save(context, dir, &record.unpublished()).await?;
    }
    Ok(published?)
}

async fn may_be_published(context: &Context, dir: &Path) -> bool {
    let loaded = csi_records::load(context, dir).await;
    loaded.map_or(true, |record| {
        record.is_some_and(|record| record.may_be_published())
    })
}

/// Publishes the volume again if its driver sets `requiresRepublish`, which refreshes the pod's tokens and information.
/// In any case, this repairs the volume's records, and notes whether it still needs to be attached.
pub(super) async fn republish(
    context: &Context,
    model: &PodModel,
    volume: &CsiVolume,
) -> Result<(), MountError> {
    let driver_spec = driver_spec(context, volume).await?;
    let record = volume.record(&context.config.node_name, &driver_spec);
    let guard = context.csi_drivers.locks.lock(&record.unique_name()).await;
    csi_records::save(
        context,
        &csi_records::dir(context, &model.uid).join(&volume.name),
        &record,
    )
    .await?;
    let staged = csi_records::staged_dir(context, &record);
    if csi_records::exists(context, &staged).await? {
        csi_records::save(context, &staged, &record).await?;
    }
    drop(guard);
    if driver_spec.requires_republish == Some(true) {
        set_up(context, model, volume).await?;
    }
    Ok(())
}

/// Calls `NodeExpandVolume` to grow a mounted volume to `bytes`.
pub(super) async fn expand(
    context: &Context,
    model: &PodModel,
    volume: &CsiVolume,
    bytes: i64,
) -> Result<(), MountError> {
    let driver = find(context, &volume.driver)?;
    let record = volume.record(&context.config.node_name, &CSIDriverSpec::default());
    let _guard = context.csi_drivers.locks.lock(&record.unique_name()).await;
    let dir = csi_records::dir(context, &model.uid).join(&volume.name);
    let staging = csi_staging::path(context, &driver, &record);
    let request = NodeExpandVolumeRequest {
        volume_id: volume.handle.clone(),
        volume_path: dir.join(MOUNT).to_string_lossy().into_owned(),
        capacity_range: Some(CapacityRange {
            required_bytes: bytes,
            limit_bytes: 0,
        }),
        staging_target_path: staging,
        volume_capability: Some(driver.capability(volume, None)),
        secrets: secrets(context, volume.expand_secret.as_ref()).await?,
    };
    Ok(driver.expand(request).await?)
}

/// Unpublishes all CSI volumes of a pod, and unstages those that no other pod uses.
pub(super) async fn release(context: &Context, model: &PodModel) -> Result<(), MountError> {
    let all = csi_records::dir(context, &model.uid);
    for name in directory::entries(context, &all).await? {
        let dir = all.join(&name);
        let record = match csi_records::load(context, &dir).await {
            Ok(record) => record,
            Err(damage) => {
                let inline = model
                    .volumes()
                    .filter(|volume| volume.name == name)
                    .find_map(|volume| CsiVolume::of_pod(model, volume));
                let volume = match inline {
                    Some(volume) => volume,
                    None => persistent(context, &name).await.ok_or(damage)?,
                };
                let record = volume.record(&context.config.node_name, &driver_spec(context, &volume).await?);
                csi_records::save(context, &dir, &record).await?;
                Some(record)
            }
        };
        match record {
            Some(mut record) => {
                (record.name, record.node) = (name, context.config.node_name.clone());
                tear_down(context, &dir, &record).await?;
            }
            None => csi_records::remove(context, &dir, MOUNT).await?,
        }
    }
    // These are the directories up to the pod's own, which may exist only for CSI volumes.
    for dir in all.ancestors().take(3) {
        context.host.remove_if_empty(dir).await?;
    }
    Ok(())
}

async fn tear_down(context: &Context, dir: &Path, record: &CsiRecord) -> Result<(), MountError> {
    let _guard = context.csi_drivers.locks.lock(&record.unique_name()).await;
    if record.may_be_published() {
        let driver = find(context, &record.driver)?;
        driver.unpublish(&record.handle, &dir.join(MOUNT)).await?;
        if driver.stages() && record.is_staged() {
            // Earlier releases didn't write this record.
            csi_records::save(context, &csi_records::staged_dir(context, record), record).await?;
        }
    }
    csi_records::remove(context, dir, MOUNT).await?;
    if record.is_staged()
        && let Err(error) = csi_staging::release(context, record).await
    {
        tracing::warn!(volume = record.name, %error, "failed to unstage a volume; retrying");
        context.csi_drivers.unstage_due.notify_one();
    }
    Ok(())
}

/// Fetches a PersistentVolume in place of a damaged record. A node may read it as long as the pod exists.
pub(super) async fn persistent(context: &Context, name: &str) -> Option<CsiVolume> {
    let found = Api::<PersistentVolume>::all(context.client.clone())
        .get(name)
        .await;
    let found = found.inspect_err(|error| tracing::warn!(%error, "failed to fetch PersistentVolume {name}"));
    CsiVolume::persistent(&found.ok()?)
}

pub(super) fn find(context: &Context, driver: &str) -> Result<Driver, MountError> {
    context
        .csi_drivers
        .get(driver)
        .ok_or_else(|| MountError::NoDriver(driver.to_owned()))
}

/// Returns the spec of the driver's CSIDriver object. If there is no such object, the defaults apply: volumes must be
/// attached, and the driver gets no information about pods.
async fn driver_spec(context: &Context, volume: &CsiVolume) -> Result<CSIDriverSpec, MountError> {
    let all: Api<CSIDriver> = Api::all(context.client.clone());
    let found = all.get_opt(&volume.driver).await?;
    Ok(found.map(|driver| driver.spec).unwrap_or_default())
}

/// Returns the service account tokens that the driver requests, as JSON. `None` if it requests none.
async fn account_tokens(
    context: &Context,
    model: &PodModel,
    driver_spec: &CSIDriverSpec,
) -> Result<Option<String>, MountError> {
    let mut found = BTreeMap::new();
    for wanted in driver_spec.token_requests.iter().flatten() {
        let audience = Some(wanted.audience.as_str()).filter(|audience| !audience.is_empty());
        let token = tokens::fetch(context, model, audience, wanted.expiration_seconds).await?;
        found.insert(&wanted.audience, token);
    }
    if found.is_empty() {
        return Ok(None);
    }
    let text = serde_json::to_string(&found)?;
    Ok(Some(text))
}

/// Waits until the node's status says that a volume is in use (kubelet: `ReportedInUse`).
async fn report(context: &Context, name: &str) -> Result<(), MountError> {
    let mut reported = context.volumes_reported.subscribe();
    let is_reported = reported.wait_for(|volumes| volumes.iter().any(|volume| volume == name));
    context.status_due.notify_one();
    match timeout(ATTACH_TIMEOUT, is_reported).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(MountError::NotReported),
    }
}

/// Waits until the volume is attached to this node, and returns the publish context for the driver.
async fn attached(
    context: &Context,
    record: &CsiRecord,
    driver_spec: &CSIDriverSpec,
) -> Result<HashMap<String, String>, MountError> {
    let all: Api<VolumeAttachment> = Api::all(context.client.clone());
    let started = Instant::now();
    loop {
        let status = match all.get(&record.attachment).await {
            Ok(found) => found.status.unwrap_or_default(),
            // The Node authorizer responds with 403 until the VolumeAttachment exists.
            Err(kube::Error::Api(response)) if response.is_not_found() || response.code == 403 => {
                VolumeAttachmentStatus::default()
            }
            Err(error) => return Err(error.into()),
        };
        if status.attached {
            return Ok(status.attachment_metadata.into_iter().flatten().collect());
        }
        let error = status.attach_error.unwrap_or_default();
        if error.error_code == Some(tonic::Code::ResourceExhausted as i32)
            && driver_spec.node_allocatable_update_period_seconds.is_some()
        {
            context.csi_drivers.update_limit(&record.driver).await;
            return Err(MountError::AttachLimit(error.message.unwrap_or_default()));
        }
        if started.elapsed() >= ATTACH_TIMEOUT {
            return Err(error.message.map_or(MountError::NotAttached, MountError::Attach));
        }
        sleep(ATTACH_POLL).await;
    }
}

async fn secrets(
    context: &Context,
    named: Option<&(String, String)>,
) -> Result<HashMap<String, String>, MountError> {
    let Some((namespace, name)) = named else {
        return Ok(HashMap::new());
    };
    let secret = context.objects.secret(namespace, name).await?;
    let secret = secret.ok_or_else(|| MountError::NotFound("secret", name.clone()))?;
    let data: BTreeMap<_, _> = secret.data.clone().unwrap_or_default();
    let texts = data.into_iter();
    Ok(texts
        .map(|(key, value)| (key, String::from_utf8_lossy(&value.0).into_owned()))
        .collect())
}
