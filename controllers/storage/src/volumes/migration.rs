//! Hands the claims and volumes of in-tree provisioners over to their CSI drivers.
//! Source: `pv_controller_base.go` `updateMigrationAnnotations`, `modifyDeletionFinalizers` (1.36).

use super::{IN_TREE, PROVISIONED_BY, PROVISIONER, PROVISIONER_BETA, reclaim_policy};
use controllers_runtime::action::Action;
use controllers_runtime::object::{MetaView, Object};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kuberules::csi_migration::Plugin;
use serde_json::json;

/// The annotation by which an external provisioner knows that it takes the place of an in-tree plugin.
pub const MIGRATED_TO: &str = "pv.kubernetes.io/migrated-to";
/// The finalizer that keeps a PV until an in-tree plugin has deleted its storage.
const IN_TREE_FINALIZER: &str = "kubernetes.io/pv-controller";

pub fn for_claim(claim: &PersistentVolumeClaim) -> Option<Action> {
    let meta = &claim.metadata;
    annotate(
        claim,
        meta.annotation(PROVISIONER)
            .or(meta.annotation(PROVISIONER_BETA))?,
    )
}

/// The next write that the volume needs.
pub fn for_volume(volume: &PersistentVolume) -> Option<Action> {
    let provisioner = volume.metadata.annotation(PROVISIONED_BY)?;
    let is_obsolete = volume.metadata.has_finalizer(IN_TREE_FINALIZER)
        && provisioner.starts_with(IN_TREE)
        && (Plugin::named(provisioner).is_some() || reclaim_policy(volume) != "Delete");
    annotate(volume, provisioner)
        .or_else(|| is_obsolete.then(|| Action::remove_finalizer(volume, IN_TREE_FINALIZER)))
}

fn annotate<K: Object>(object: &K, provisioner: &str) -> Option<Action> {
    let driver = Plugin::named(provisioner).map(Plugin::driver);
    let patch = || json!({"metadata": {"annotations": {MIGRATED_TO: driver}}});
    (object.meta().annotation(MIGRATED_TO) != driver).then(|| Action::patch_seen(object, patch()))
}
