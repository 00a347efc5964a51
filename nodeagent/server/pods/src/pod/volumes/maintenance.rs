//! Maintains mounted volumes: expands them, and renews the tokens of CSI drivers.

use super::claims::{self, BoundClaim};
use super::{MountError, Step, csi, local, provisioned, sharing};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Volume};
use kube::Resource as _;
use kube::api::{Api, PostParams};
use kubeclient::EventKind;
use nodeagent_core::{ClaimedVolume, CsiVolume, Expansion, PersistentSource, PodModel, claim_name};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::grpc_client::DriverError;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use tonic::Code;

#[derive(Default)]
pub(super) struct Maintenance {
    /// The volumes that never need maintenance, so that their claims needn't be read again.
    exempt: Mutex<BTreeSet<String>>,
    /// The size that each PersistentVolume has on this node.
    bytes: Mutex<BTreeMap<String, i64>>,
    /// The PersistentVolumes that their drivers can't expand while they are in use. The next pod tries again.
    offline_only: Mutex<BTreeSet<String>>,
}

impl Maintenance {
    pub async fn run(&self, context: &Context, model: &PodModel, volume: &Volume) -> Result<(), MountError> {
        if let Some(own) = CsiVolume::for_pod(model, volume) {
            return csi::republish(context, model, &own).await;
        }
        let Some(name) = claim_name(model, volume).filter(|_| !self.exempt.lock().contains(&volume.name))
        else {
            return Ok(());
        };
        let mut found = match claims::find(context, model, volume, &name).await {
            // The volume is mounted, so it doesn't matter that a new pod couldn't have it.
            Err(MountError::Claim(..) | MountError::Plan(_)) => return Ok(()),
            found => found?,
        };
        let guard = sharing::lock(context, &found.volume.name).await;
        if let Err(error) = self.expand(context, model, &mut found).await {
            let error = found.failed(Step::Expand, error);
            context.warn(model, None, error.reason(), &error.to_string());
        }
        drop(guard);
        if let PersistentSource::Csi(source) = &found.volume.source {
            let published = csi::republish(context, model, source).await;
            return published.map_err(|error| found.failed(Step::SetUp, error));
        }
        if !is_expandable(context, &found.volume) {
            self.exempt.lock().insert(volume.name.clone());
        }
        Ok(())
    }

    /// Expands a mounted volume if that is due. The caller holds the volume's lock.
    pub async fn expand(
        &self,
        context: &Context,
        model: &PodModel,
        found: &mut BoundClaim,
    ) -> Result<(), MountError> {
        let BoundClaim { claim, bound, volume } = found;
        let name = &volume.name;
        let reported = Expansion::reported_bytes(claim).unwrap_or(0);
        let on_node = *self.bytes.lock().entry(name.clone()).or_insert(reported);
        let is_possible = is_expandable(context, volume) && !self.offline_only.lock().contains(name);
        let Some(expansion) = Expansion::due(claim, bound, on_node).filter(|_| is_possible) else {
            return Ok(());
        };
        let (kind, reason, outcome, detail) = if volume.read_only {
            (
                EventKind::Warning,
                "FileSystemResizeFailed",
                "failed",
                "requested read-only file system",
            )
        } else {
            match grow(context, model, claim, volume, &expansion).await {
                // The next round sees what the resizer or another pod's worker has written.
                Err(MountError::Api(kube::Error::Api(status))) if status.is_conflict() => return Ok(()),
                Err(MountError::Expansion {
                    error: DriverError::Rejected(status),
                }) if status.code() == Code::FailedPrecondition => {
                    self.offline_only.lock().insert(name.clone());
                    return Ok(());
                }
                grown => grown?,
            }
            self.bytes.lock().insert(name.clone(), expansion.bytes());
            (
                EventKind::Normal,
                "FileSystemResizeSuccessful",
                "succeeded",
                context.config.node_name.as_str(),
            )
        };
        let text = format!("MountVolume.NodeExpandVolume {outcome} for volume \"{name}\" {detail}");
        context
            .recorder
            .event(claim.object_ref(&()), kind, reason, text.clone());
        context.event(model, None, kind, reason, text);
        Ok(())
    }
}

fn is_expandable(context: &Context, volume: &ClaimedVolume) -> bool {
    match &volume.source {
        PersistentSource::Csi(source) => context
            .csi_drivers
            .get(&source.driver)
            .is_some_and(|driver| driver.expands()),
        // The controller expands provisioned directories by itself.
        PersistentSource::Local(source) => !provisioned::is_provisioned(context, Path::new(&source.path)),
        PersistentSource::HostPath { .. } | PersistentSource::Nfs(_) => false,
    }
}

async fn grow(
    context: &Context,
    model: &PodModel,
    claim: &mut PersistentVolumeClaim,
    volume: &ClaimedVolume,
    expansion: &Expansion,
) -> Result<(), MountError> {
    if expansion.begin(claim) {
        write_status(context, model, claim).await?;
    }
    let grown = match &volume.source {
        PersistentSource::Csi(source) => csi::expand(context, model, source, expansion.bytes()).await,
        PersistentSource::Local(source) => local::expand(context, volume, source)
            .await
            .map_err(MountError::Io),
        PersistentSource::HostPath { .. } | PersistentSource::Nfs(_) => Ok(()),
    };
    let is_changed = match &grown {
        Ok(()) => expansion.finish(claim),
        Err(whole @ MountError::Expansion { error }) if error.is_final() => {
            expansion.fail(claim, &whole.to_string(), error.is_infeasible(), context.now())
        }
        Err(MountError::Io(error)) => expansion.fail(claim, &error.to_string(), false, context.now()),
        Err(_) => false,
    };
    if is_changed {
        write_status(context, model, claim).await?;
    }
    grown
}

async fn write_status(
    context: &Context,
    model: &PodModel,
    claim: &mut PersistentVolumeClaim,
) -> kube::Result<()> {
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(context.client.clone(), &model.namespace);
    let name = claim.metadata.name.as_deref().unwrap_or_default();
    *claim = claims
        .replace_status(name, &PostParams::default(), &*claim)
        .await?;
    Ok(())
}
