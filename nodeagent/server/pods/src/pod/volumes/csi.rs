//! Mounts and unmounts volumes through CSI drivers.
//!
//! - Every request to a driver is recorded first, so that it can be undone after a crash.
//! - A request that the driver has refused for good isn't undone.
//!
//! Directories and files follow kubelet `pkg/volume/csi` (1.36).

use super::{MountError, Step, csi_records, csi_staging, ownership, tokens};
use crate::pod::directory;
use futures::future::{BoxFuture, join};
use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::api::storage::v1::{CSIDriver, CSIDriverSpec, VolumeAttachment, VolumeAttachmentStatus};
use kube::api::Api;
use kuberules::csi_migration;
use nodeagent_core::{CsiRecord, CsiVolume, MountedVolume, PodModel};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::csi::Driver;
use nodeagent_server_runtime::plugins::update_limits;
use proto::csi::{CapacityRange, NodeExpandVolumeRequest, NodePublishVolumeRequest, NodeStageVolumeRequest};
use serde_json::json;
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const TOKENS: &str = "csi.storage.k8s.io/serviceAccount.tokens";
/// How long an attempt to mount waits for the volume to be attached.
/// The next attempt follows without back-off.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);
const ATTACH_POLL_INTERVAL: Duration = Duration::from_millis(250);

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
    let during = |step: Step, error: MountError| error.during(step, &volume.name, volume.is_block);
    let (driver_spec, publish_context) = hold(context, model, volume).await?;
    let record = volume.record(&context.config.node_name, &driver_spec);
    let dir = csi_records::dir(context, &model.uid, volume).await?;
    let driver = driver_for(context, volume, &driver_spec).await?;
    let _guard = context.csi_drivers.locks.lock(&record.unique_name()).await;
    let group = model.fs_group();
    let capability = Some(driver.capability(volume, group));
    let mut volume_context: HashMap<String, String> = volume.attributes.clone().into_iter().collect();
    let staged_dir = csi_staging::dir(context, &driver, &record, volume.is_block).await?;
    let staging = csi_staging::path(context, staged_dir.as_deref());
    let is_staged = context.csi_drivers.staged.lock().contains(&record.unique_name());
    if !is_staged && let Some(staged_dir) = &staged_dir {
        let stage_secrets = secrets(context, "NodeStageSecretRef", volume.stage_secret.as_ref()).await;
        let request = NodeStageVolumeRequest {
            volume_id: volume.handle.clone(),
            publish_context: publish_context.clone(),
            staging_target_path: staging.clone(),
            volume_capability: capability.clone(),
            secrets: stage_secrets.map_err(|error| during(Step::Stage, error))?,
            volume_context: volume_context.clone(),
        };
        let staged = csi_staging::stage(context, &driver, staged_dir, &record, request).await;
        staged.map_err(|error| during(Step::Stage, error))?;
    }
    if driver_spec.pod_info_on_mount == Some(true) {
        volume_context.extend(volume.pod_info(model));
    }
    let target = csi_records::target(context, &dir);
    let mut publish_secrets =
        secrets(context, "NodePublishSecretRef", volume.publish_secret.as_ref()).await?;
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

/// Records that the pod wants the volume, and waits until that is attached.
/// Returns the driver's spec and the publish context.
async fn hold(
    context: &Context,
    model: &PodModel,
    volume: &CsiVolume,
) -> Result<(CSIDriverSpec, HashMap<String, String>), MountError> {
    let spec = driver_spec(context, volume).await?;
    let record = volume.record(&context.config.node_name, &spec);
    if record.is_staged() {
        let _guard = context.csi_drivers.locks.lock(&record.unique_name()).await;
        let dir = csi_records::hold_dir(context, &model.uid, volume);
        csi_records::save(context, &dir, &record).await?;
    }
    if !record.needs_attachment() {
        return Ok((spec, HashMap::new()));
    }
    // Report the volume as in use first, so that it can't be detached after we have seen it attached.
    report(context, &record.unique_name()).await?;
    let found = attached(context, &record, &spec).await;
    let publish_context = found.map_err(|error| error.during(Step::Attach, &volume.name, volume.is_block))?;
    // The spec may have changed during the wait.
    Ok((driver_spec(context, volume).await?, publish_context))
}

/// Returns the volume's driver, if it is registered and supports such volumes.
async fn driver_for(
    context: &Context,
    volume: &CsiVolume,
    spec: &CSIDriverSpec,
) -> Result<Driver, MountError> {
    let (step, attempt) = if volume.ephemeral {
        (Step::SetUp, "mounter.SetUpAt failed to get CSI client")
    } else if volume.is_block {
        (Step::Stage, "blockMapper.SetUpDevice failed to get CSI client")
    } else {
        (
            Step::Stage,
            "attacher.MountDevice failed to create newCsiDriverClient",
        )
    };
    let driver = find(context, &volume.driver).await.map_err(|error| {
        MountError::Plugin(attempt, Box::new(error)).during(step, &volume.name, volume.is_block)
    })?;
    if volume.is_supported_by(spec) {
        return Ok(driver);
    }
    let detail = match &spec.volume_lifecycle_modes {
        Some(modes) => format!("only supports {modes:?}"),
        None => "no CSIDriver object".to_owned(),
    };
    let error = MountError::LifecycleMode(volume.lifecycle_mode(), volume.driver.clone(), detail);
    Err(MountError::Plugin(
        "mounter.SetupAt failed to check volume lifecycle mode",
        Box::new(error),
    ))
}

/// Returns the driver of a pod's mounted volume, and the volume's handle.
pub async fn driver_of(context: &Context, uid: &str, mounted: &MountedVolume) -> Option<(Driver, String)> {
    let name = match &mounted.persistent_volume {
        Some(name) => name.as_str(),
        None => mounted.path.rsplit('/').nth(1)?,
    };
    for all in csi_records::for_pod(context, uid) {
        if let Ok(Some(record)) = csi_records::load(context, &all.join(name)).await {
            return Some((context.csi_drivers.get(&record.driver)?, record.handle));
        }
    }
    None
}

async fn publish(
    context: &Context,
    driver: &Driver,
    dir: &Path,
    record: &CsiRecord,
    request: NodePublishVolumeRequest,
) -> Result<(), MountError> {
    let is_first = matches!(csi_records::load(context, dir).await, Ok(None));
    let target = csi_records::target(context, dir);
    csi_records::save(context, dir, record).await?;
    if let Some(parent) = target.parent() {
        context.host.create_group_directory(parent).await?;
    }
    let published = driver.publish(request).await;
    if is_first
        && published.as_ref().is_err_and(|error| error.is_final())
        && matches!(context.host.is_mount_point(&target).await, Ok(false))
    {
        csi_records::remove(context, dir, &target).await?;
    }
    Ok(published?)
}

/// Publishes the volume again if its driver sets `requiresRepublish`, which refreshes the pod's tokens and
/// information. In any case, this repairs the volume's records.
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
        &csi_records::dir(context, &model.uid, volume).await?,
        &record,
    )
    .await?;
    let staged = csi_records::staged_dir(context, &record, volume.is_block).await?;
    for dir in [staged, csi_records::hold_dir(context, &model.uid, volume)] {
        if csi_records::exists(context, &dir).await? {
            csi_records::save(context, &dir, &record).await?;
        }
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
    let driver = find(context, &volume.driver).await?;
    let record = volume.record(&context.config.node_name, &CSIDriverSpec::default());
    let _guard = context.csi_drivers.locks.lock(&record.unique_name()).await;
    let dir = csi_records::dir(context, &model.uid, volume).await?;
    let staged_dir = csi_staging::dir(context, &driver, &record, volume.is_block).await?;
    let staging = csi_staging::path(context, staged_dir.as_deref());
    let request = NodeExpandVolumeRequest {
        volume_id: volume.handle.clone(),
        volume_path: csi_records::target(context, &dir).to_string_lossy().into_owned(),
        capacity_range: Some(CapacityRange {
            required_bytes: bytes,
            limit_bytes: 0,
        }),
        staging_target_path: staging,
        volume_capability: Some(driver.capability(volume, None)),
        secrets: secrets(context, "NodeExpandSecretRef", volume.expand_secret.as_ref()).await?,
    };
    driver
        .expand(request)
        .await
        .map_err(|error| MountError::Expansion { error })
}

/// Unpublishes the CSI volumes of a pod that are due, and unstages those that no other pod uses.
pub(super) async fn release(
    context: &Context,
    model: &PodModel,
    is_due: fn(&CsiRecord) -> bool,
) -> Result<(), MountError> {
    for all in csi_records::for_pod(context, &model.uid) {
        release_in(context, model, &all, is_due).await?;
        context.host.remove_if_empty(&all).await?;
    }
    Ok(())
}

async fn release_in(
    context: &Context,
    model: &PodModel,
    all: &Path,
    is_due: fn(&CsiRecord) -> bool,
) -> Result<(), MountError> {
    for name in directory::entries(context, all).await? {
        let dir = all.join(&name);
        let record = match csi_records::load(context, &dir).await {
            Ok(record) => record,
            Err(damage) => {
                let inline = model
                    .volumes()
                    .filter(|volume| volume.name == name)
                    .find_map(|volume| CsiVolume::for_pod(model, volume));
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
                record.complete(name, &context.config.node_name);
                if is_due(&record) {
                    tear_down(context, &dir, &record).await?;
                }
            }
            None => csi_records::remove(context, &dir, &csi_records::target(context, &dir)).await?,
        }
    }
    Ok(())
}

async fn tear_down(context: &Context, dir: &Path, record: &CsiRecord) -> Result<(), MountError> {
    let _guard = context.csi_drivers.locks.lock(&record.unique_name()).await;
    let target = csi_records::target(context, dir);
    if !csi_records::is_hold(dir) {
        let driver = find(context, &record.driver).await?;
        driver.unpublish(&record.handle, &target).await?;
        if let Some(staged_dir) =
            csi_staging::dir(context, &driver, record, csi_records::is_block(dir)).await?
        {
            // A staged volume may have no record, and only one with a record is unstaged.
            csi_records::save(context, &staged_dir, record).await?;
        }
    }
    // The pod's record goes after the unpublishing, so that a crash repeats that. It goes before the
    // unstaging, which would count it as a user.
    csi_records::remove(context, dir, &target).await?;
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
    let found = found.ok()?;
    let translated = csi_migration::translate(&found).ok()?;
    CsiVolume::persistent(&translated)
}

pub(super) async fn find(context: &Context, driver: &str) -> Result<Driver, MountError> {
    context
        .csi_drivers
        .find(driver)
        .await
        .ok_or_else(|| MountError::NoDriver(driver.to_owned()))
}

/// Returns the spec of the driver's CSIDriver object. If there is no such object, the defaults apply: volumes
/// must be attached, and the driver gets no information about pods.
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
        // The fields have the order of Go's struct.
        let text = format!(
            r#"{}:{{"token":{},"expirationTimestamp":{}}}"#,
            json!(wanted.audience),
            json!(token.token),
            json!(token.expiration_timestamp)
        );
        found.insert(&wanted.audience, text);
    }
    if found.is_empty() {
        return Ok(None);
    }
    let text = format!("{{{}}}", found.into_values().collect::<Vec<_>>().join(","));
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
            // The driver may be detaching it. The controller then attaches it again.
            Ok(found) if found.metadata.deletion_timestamp.is_some() => VolumeAttachmentStatus::default(),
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
        sleep(ATTACH_POLL_INTERVAL + started.elapsed() / 4).await;
    }
}

async fn secrets(
    context: &Context,
    field: &'static str,
    named: Option<&(String, String)>,
) -> Result<HashMap<String, String>, MountError> {
    let Some((namespace, name)) = named else {
        return Ok(HashMap::new());
    };
    let failed =
        |error: MountError| MountError::Secret(field, namespace.clone(), name.clone(), Box::new(error));
    let secret = context
        .objects
        .secret(namespace, name)
        .await
        .map_err(|error| failed(error.into()))?;
    let secret = secret.ok_or_else(|| failed(MountError::NotFound("secrets", name.clone())))?;
    let data: BTreeMap<_, _> = secret.data.clone().unwrap_or_default();
    let texts = data.into_iter();
    Ok(texts
        .map(|(key, value)| (key, String::from_utf8_lossy(&value.0).into_owned()))
        .collect())
}
