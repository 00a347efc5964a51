//! Decides which CSRs are approved automatically. Source:
//! `pkg/controller/certificates/approver/sarapprove.go` (1.36).
//!
//! There are two differences from upstream:
//! - A node's request for a serving certificate is approved if all requested names belong to that node.
//! - A node on an API server's machine can get a certificate for that server's address. So a client
//!   certificate for such a node is approved only if the node itself requests it.

use super::serving_names::{Objection, Owners, is_server};
use super::signer::{NODES, Signer, node_name};
use super::status;
use controllers_runtime::action::{Action, Body, Plan};
use controllers_runtime::object::MetaView as _;
use jiff::Timestamp;
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use std::time::Duration;

/// The shortest delay before a pending CSR is rechecked. The delay equals the CSR's age, up to
/// `MAX_RECHECK_DELAY`.
const MIN_RECHECK_DELAY: Duration = Duration::from_secs(1);
const MAX_RECHECK_DELAY: Duration = Duration::from_secs(60);
/// CSRs younger than this get no warning event, because a new node sends its CSR before it is
/// registered and labelled.
const JOIN_GRACE_PERIOD: Duration = Duration::from_secs(15);

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The CSR is already decided, or isn't a valid request for a node certificate.
    Ignore,
    /// Approve the CSR if the requester has one of these permissions.
    Review(&'static [Permission]),
    Approve,
    Hold(Objection),
}

/// A permission to get a client certificate for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    OwnNode,
    AnyNode,
}

pub fn verdict(request: &CertificateSigningRequest, owners: &Owners) -> Verdict {
    let spec = &request.spec;
    let Some(signer) = Signer::from_spec(spec).filter(|_| status::awaits_approval(request)) else {
        return Verdict::Ignore;
    };
    let Ok(content) = signer.check(spec) else {
        return Verdict::Ignore;
    };
    let Some(node) = node_name(&content) else {
        return Verdict::Ignore;
    };
    let itself = spec.username.as_deref() == content.subject.common_name();
    let is_node = spec.groups.iter().flatten().any(|group| group == NODES);
    match signer {
        Signer::KubeletClient if itself => Verdict::Review(&[Permission::OwnNode, Permission::AnyNode]),
        Signer::KubeletClient if owners.node(node).is_some_and(is_server) => {
            Verdict::Hold(Objection::NodeOfServer)
        }
        Signer::KubeletClient => Verdict::Review(&[Permission::AnyNode]),
        Signer::KubeletServing if itself && is_node => match owners.check(node, &content.alt_names) {
            Ok(()) => Verdict::Approve,
            Err(objection) => Verdict::Hold(objection),
        },
        Signer::KubeletServing | Signer::Client => Verdict::Ignore,
    }
}

/// Builds the SubjectAccessReview that checks whether the requester has the permission.
pub fn review(request: &CertificateSigningRequest, permission: Permission) -> SubjectAccessReview {
    let subresource = match permission {
        Permission::OwnNode => "selfnodeclient",
        Permission::AnyNode => "nodeclient",
    };
    SubjectAccessReview {
        spec: SubjectAccessReviewSpec {
            user: request.spec.username.clone(),
            uid: request.spec.uid.clone(),
            groups: request.spec.groups.clone(),
            extra: request.spec.extra.clone(),
            resource_attributes: Some(ResourceAttributes {
                verb: Some("create".into()),
                group: Some("certificates.k8s.io".into()),
                version: Some("*".into()),
                resource: Some("certificatesigningrequests".into()),
                subresource: Some(subresource.into()),
                ..ResourceAttributes::default()
            }),
            non_resource_attributes: None,
        },
        ..SubjectAccessReview::default()
    }
}

/// Approves the CSR or leaves it pending, according to `verdict`.
/// For a [`Verdict::Review`], `granted` is the first of the listed permissions that the requester has.
pub fn plan(
    request: &CertificateSigningRequest,
    verdict: &Verdict,
    granted: Option<Permission>,
    now: Timestamp,
) -> Plan {
    let message = match (verdict, granted) {
        (Verdict::Ignore, _) => return Plan::nothing(),
        (Verdict::Hold(objection), _) => return pending(request, Some(objection), now),
        (Verdict::Review(_), None) => return pending(request, None, now),
        (Verdict::Review(_), Some(Permission::OwnNode)) => {
            "Auto approving self kubelet client certificate after SubjectAccessReview."
        }
        (Verdict::Review(_), Some(Permission::AnyNode)) => {
            "Auto approving kubelet client certificate after SubjectAccessReview."
        }
        (Verdict::Approve, _) => {
            "Auto approving kubelet serving certificate for the node's own names and addresses."
        }
    };
    let approved = status::with_condition(request, "Approved", "AutoApproved", message, now);
    vec![Action::UpdateSubresource(Body::for_object(&approved), "approval")].into()
}

fn pending(request: &CertificateSigningRequest, objection: Option<&Objection>, now: Timestamp) -> Plan {
    let age = Duration::try_from(now.duration_since(request.metadata.created_at())).unwrap_or_default();
    let mut plan = Plan::nothing();
    plan.schedule_requeue(age.clamp(MIN_RECHECK_DELAY, MAX_RECHECK_DELAY));
    if let Some(objection) = objection.filter(|_| age >= JOIN_GRACE_PERIOD) {
        plan.push(Action::record(
            request,
            true,
            "NotAutoApproved",
            objection.to_string(),
        ));
    }
    plan
}
