//! Restricts what a node may write, after the authorizer has allowed the request. Follows
//! `plugin/pkg/admission/noderestriction`.

mod nodes;
mod pods;
mod tokens;

use super::{Context, Objects, Operation, Outcome, Request, certificates};
use crate::authorization::{NODE_LEASE_NAMESPACE, node_name_of};
use apiserver_objects_core::group_resource::GroupResource;
use apiserver_objects_core::status::ApiError;
use apiserver_objects_core::tree;
use jsontree::Value;
use kubeview::View;
use kubeview::certificates_v1::CertificateSigningRequest;
use kubeview::core_v1::{PersistentVolumeClaim as Claim, PersistentVolumeClaimStatus as ClaimStatus, Pod};
use kubeview::meta_v1::ObjectMeta;
use kubeview::resource_v1::ResourceSlice;
use std::fmt::Display;
use std::sync::Arc;

const NODE_SIGNERS: [&str; 2] = [
    "kubernetes.io/kubelet-serving",
    "kubernetes.io/kube-apiserver-client-kubelet",
];
/// The fields of a PVC that a node may change when it reports a volume expansion.
const EXPANSION_FIELDS: [[&str; 2]; 6] = [
    [Claim::METADATA.name(), ObjectMeta::RESOURCE_VERSION.name()],
    [Claim::METADATA.name(), ObjectMeta::MANAGED_FIELDS.name()],
    [Claim::STATUS.name(), ClaimStatus::CAPACITY.name()],
    [Claim::STATUS.name(), ClaimStatus::CONDITIONS.name()],
    [Claim::STATUS.name(), ClaimStatus::ALLOCATED_RESOURCES.name()],
    [
        Claim::STATUS.name(),
        ClaimStatus::ALLOCATED_RESOURCE_STATUSES.name(),
    ],
];

/// A write request made by a node. `new` is null for a delete, and `old` is null for a create.
struct Write<'a> {
    node: &'a str,
    request: &'a Request<'a>,
    new: &'a Value,
    old: &'a Value,
    objects: &'a dyn Objects,
}

/// Runs [`validate`] among the mutating plugins, so that a request is denied before webhooks and
/// validation see it.
pub(super) fn validate_early(
    request: &Request<'_>,
    object: &mut Value,
    context: &mut Context<'_>,
) -> Outcome {
    validate(request, Some(object), context)
}

pub(super) fn validate(request: &Request<'_>, object: Option<&Value>, context: &mut Context<'_>) -> Outcome {
    let Some(node) = node_name_of(request.user) else {
        return Ok(());
    };
    if node.is_empty() {
        let user = request.user.name;
        return Err(request.forbidden(format!("could not determine node from user \"{user}\"")));
    }
    let write = Write {
        node,
        request,
        new: object.unwrap_or(&Value::Null),
        old: request.old.unwrap_or(&Value::Null),
        objects: context.objects,
    };
    let gvr = &request.resource.gvr;
    match (gvr.group.as_str(), gvr.resource.as_str()) {
        ("", "pods") => pods::check(&write),
        ("", "nodes") => nodes::check(&write),
        ("", "persistentvolumeclaims") => volume_claim(&write),
        ("", "serviceaccounts") if request.subresource == "token" => tokens::check(&write),
        ("coordination.k8s.io", "leases") if request.namespace != NODE_LEASE_NAMESPACE => Err(request
            .forbidden(format!(
                "can only access leases in the \"{NODE_LEASE_NAMESPACE}\" system namespace"
            ))),
        ("coordination.k8s.io", "leases") => named(&write, "node lease"),
        ("storage.k8s.io", "csinodes") => named(&write, "CSINode"),
        ("resource.k8s.io", "resourceslices") => slice(&write),
        ("certificates.k8s.io", "certificatesigningrequests") => signing_request(&write),
        _ => Ok(()),
    }
}

impl Write<'_> {
    /// Returns a 403 error with the message `node "NAME" {why}`.
    fn deny(&self, why: impl Display) -> Outcome {
        Err(self.request.forbidden(format!("node \"{}\" {why}", self.node)))
    }

    fn is_own(&self, pod: Pod<'_>) -> bool {
        pod.spec().node_name() == self.node
    }

    /// Looks up an object of the core group. Returns 404 if it doesn't exist.
    fn existing(&self, resource: &str, namespace: &str, name: &str) -> Result<Arc<Value>, ApiError> {
        let found = self.objects.get("", resource, namespace, name);
        found.ok_or_else(|| ApiError::not_found(&GroupResource::new("", resource), name))
    }
}

fn unexpected(operation: Operation) -> String {
    format!("unexpected operation \"{}\"", operation.as_str())
}

fn volume_claim(write: &Write<'_>) -> Outcome {
    if write.request.subresource != "status" || write.request.operation != Operation::Update {
        return Err(write.request.forbidden("may only update PVC status"));
    }
    if tree::same_except(write.new, write.old, &EXPANSION_FIELDS) {
        return Ok(());
    }
    write.deny("is not allowed to update fields other than status.capacity and status.conditions")
}

/// Checks that a node creates and deletes only its own ResourceSlices. The authorizer can't check this,
/// because it sees neither the body of a create nor the items of a collection delete.
fn slice(write: &Write<'_>) -> Outcome {
    let (slice, verb) = match write.request.operation {
        Operation::Create => (write.new, "create"),
        Operation::Delete => (write.old, "delete"),
        Operation::Update | Operation::Connect => return Ok(()),
    };
    if ResourceSlice::new(slice).spec().node_name() == Some(write.node) {
        return Ok(());
    }
    Err(write.request.forbidden(format!(
        "can only {verb} ResourceSlice with the same NodeName as the requesting node"
    )))
}

fn named(write: &Write<'_>, kind: &str) -> Outcome {
    if write.request.name == write.node {
        return Ok(());
    }
    Err(write.request.forbidden(format!(
        "can only access {kind} with the same name as the requesting node"
    )))
}

/// Requires the only common name in a node's CSR to be the node's user name.
/// If a CSR had several common names, different signers would use different ones.
fn signing_request(write: &Write<'_>) -> Outcome {
    let request = write.request;
    let spec = CertificateSigningRequest::new(write.new).spec();
    if request.operation != Operation::Create || !NODE_SIGNERS.contains(&spec.signer_name()) {
        return Ok(());
    }
    let user = request.user.name;
    match certificates::requested_subject(spec.request()) {
        Some(subject) if subject.common_names == [user] => Ok(()),
        Some(_) => Err(request.forbidden(format!("can only create a node CSR with CN={user}"))),
        None => Err(request.forbidden("unable to parse csr: not a PEM-encoded PKCS#10 request")),
    }
}
