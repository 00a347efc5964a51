//! A node may request only tokens that are bound to its own pods, and only for audiences that the
//! pods' volumes need.

use super::Write;
use crate::authorization::Attributes;
use apiserver_objects_core::pod::{self, Kind};
use apiserver_objects_core::status::ApiError;
use apiserver_objects_core::tree;
use jsontree::Value;
use kuberules::csi_migration::Plugin;
use kubeview::authentication_v1::TokenRequest;
use kubeview::core_v1::{PersistentVolume, PersistentVolumeClaim, Pod, Volume};
use kubeview::storage_v1::CSIDriver;
use kubeview::{Field, View};

/// The RBAC verb that lets a node request tokens for further audiences.
/// In such a rule, `resources` lists the audiences and `resourceNames` lists the service accounts.
const AUDIENCE_VERB: &str = "request-serviceaccounts-token-audience";
/// The in-tree volume sources that have been migrated to CSI drivers.
const MIGRATED: [(Field<Volume>, Plugin); 7] = [
    (Volume::AWS_ELASTIC_BLOCK_STORE, Plugin::AwsEbs),
    (Volume::AZURE_DISK, Plugin::AzureDisk),
    (Volume::AZURE_FILE, Plugin::AzureFile),
    (Volume::CINDER, Plugin::Cinder),
    (Volume::GCE_PERSISTENT_DISK, Plugin::GcePd),
    (Volume::PORTWORX_VOLUME, Plugin::Portworx),
    (Volume::VSPHERE_VOLUME, Plugin::Vsphere),
];

/// The resource and the name of an object that a volume refers to.
#[derive(Debug, thiserror::Error)]
#[error("{0} {1:?} not found")]
struct Absent(&'static str, String);

pub(super) fn check(write: &Write<'_>) -> Result<(), ApiError> {
    let request = write.request;
    let spec = TokenRequest::new(write.new).spec();
    let bound = spec.bound_object_ref();
    if bound.api_version() != "v1" || bound.kind() != "Pod" || bound.name().is_empty() {
        return Err(request.forbidden("node requested token not bound to a pod"));
    }
    let uid = bound.uid();
    if uid.is_empty() {
        return Err(request.forbidden("node requested token with a pod binding without a uid"));
    }
    let pod = write.existing("pods", request.namespace, bound.name())?;
    if tree::uid(&pod) != uid {
        return Err(request.forbidden(format!(
            "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been \
             deleted and then recreated"
        )));
    }
    if !write.is_own(Pod::new(&pod)) {
        return Err(request.forbidden("node requested token bound to a pod scheduled on a different node"));
    }
    let audience = match spec.audiences().as_slice() {
        [] => "",
        [Value::String(one)] => one.as_str(),
        _ => return Err(request.forbidden("node may only request 0 or 1 audiences")),
    };
    let mut missing = Vec::new();
    if is_needed(write, &pod, audience, &mut missing) || is_granted(write, audience) {
        return Ok(());
    }
    if !missing.is_empty() {
        let missing = missing.join(", ");
        return Err(request.forbidden(format!("error validating audience {audience:?}: {missing}")));
    }
    Err(request.forbidden(format!(
        "audience \"{audience}\" not found in pod spec volume, {} is not authorized to request tokens for this audience",
        request.user.name
    )))
}

/// Whether a volume of the pod needs the audience. Adds a message to `missing` for each object that is absent.
fn is_needed(write: &Write<'_>, pod: &Value, audience: &str, missing: &mut Vec<String>) -> bool {
    let references = pod::references(pod);
    let named = |kind: Kind| {
        let matching = references.iter().filter(move |reference| reference.kind == kind);
        matching.map(|reference| &*reference.name)
    };
    if named(Kind::Token).any(|projected| projected == audience) {
        return true;
    }
    let inline = Pod::new(pod).spec().volumes().iter().filter_map(driver_of);
    let inline = inline.map(|driver| Ok(Some(driver.to_owned())));
    let claimed = named(Kind::VolumeClaim).map(|claim| driver_of_claim(write, claim));
    for driver in inline.chain(claimed) {
        let requests = match driver {
            Ok(Some(driver)) => requests_audience(write, &driver, audience),
            Ok(None) => continue,
            Err(absent) => Err(absent),
        };
        match requests {
            Ok(true) => return true,
            Ok(false) => {}
            Err(absent) => missing.push(absent.to_string()),
        }
    }
    false
}

fn requests_audience(write: &Write<'_>, driver: &str, audience: &str) -> Result<bool, Absent> {
    let found = write.objects.get("storage.k8s.io", "csidrivers", "", driver);
    let found = found.ok_or_else(|| Absent("csidriver.storage.k8s.io", driver.to_owned()))?;
    let mut requests = CSIDriver::new(&found).spec().token_requests().iter();
    Ok(requests.any(|request| request.audience() == audience))
}

/// Returns the CSI driver of a volume.
fn driver_of(volume: Volume<'_>) -> Option<&str> {
    if let Some(csi) = volume.csi().present() {
        return Some(csi.driver());
    }
    let migrated = MIGRATED.into_iter().find(|&(source, _)| volume.has(source));
    migrated.map(|(_, plugin)| plugin.driver())
}

fn driver_of_claim(write: &Write<'_>, name: &str) -> Result<Option<String>, Absent> {
    let claim = write
        .objects
        .get("", "persistentvolumeclaims", write.request.namespace, name);
    let claim = claim.ok_or_else(|| Absent("persistentvolumeclaim", name.to_owned()))?;
    let name = PersistentVolumeClaim::new(&claim).spec().volume_name();
    if name.is_empty() {
        return Ok(None);
    }
    let volume = write.objects.get("", "persistentvolumes", "", name);
    let volume = volume.ok_or_else(|| Absent("persistentvolume", name.to_owned()))?;
    // These volume sources have the same field names in a PersistentVolume as in a pod's volume.
    Ok(driver_of(PersistentVolume::new(&volume).spec().cast()).map(str::to_owned))
}

fn is_granted(write: &Write<'_>, audience: &str) -> bool {
    write.objects.authorized(&Attributes {
        namespace: write.request.namespace,
        name: write.request.name,
        ..Attributes::for_resource(write.request.user, AUDIENCE_VERB, audience)
    })
}
