//! Protects the objects that machines follow. `SECURITY.md` lists them.
//!
//! They decide what runs as root, so the permission to write their kind isn't enough. This isn't an admission
//! plugin, because it must not be possible to turn it off.

use crate::access::allowed;
use crate::authz::AccessRequest;
use crate::state::State;
use crate::user::UserInfo;
use crate::writer::Writer;
use apiserver_core::{ApiError, Resource, tree};
use jsontree::Value;
use kuberules::{built_in, folder_volumes};

/// The user of a certificate whose key only servers have.
const SERVER: &str = "kube-apiserver-kubelet-client";
const NODE_REPORTS: &[&str] = &[
    "trireme.io/machine",
    "trireme.io/trusts",
    "trireme.io/wireguard-public-key",
    folder_volumes::VOLUMES_DIRECTORY,
    kuberules::certificates::NODE_CERTIFICATE,
];

/// Who may make a change. Each includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Authors {
    Servers,
    /// Users with all verbs on all resources of the cluster.
    Administrators,
    Nodes,
}

/// The protected part of an object.
#[derive(Debug, Clone, Copy)]
enum Part {
    Whole,
    /// The bootstrap signer adds the other keys of `data`.
    Kubeconfig,
    Annotations(&'static [&'static str]),
}

fn protection(resource: &Resource, object: &Value) -> Option<(Authors, Part)> {
    let place = || (tree::namespace(object), tree::name(object));
    let by_administrators = |part| (Authors::Administrators, part);
    Some(
        match (resource.gvr.group.as_str(), resource.gvr.resource.as_str()) {
            ("", "configmaps") => match place() {
                ("kube-system", name) => (authors_of_config_map(name)?, Part::Whole),
                ("kube-public", "cluster-info") => by_administrators(Part::Kubeconfig),
                _ => return None,
            },
            ("", "secrets") if place() == ("kube-system", "trireme-settings-files") => {
                by_administrators(Part::Whole)
            }
            ("", "endpoints") | ("discovery.k8s.io", "endpointslices")
                if place() == ("default", "kubernetes") =>
            {
                by_administrators(Part::Whole)
            }
            ("", "namespaces") if tree::name(object) == built_in::NAMESPACE => {
                by_administrators(Part::Annotations(&[built_in::ANNOTATION]))
            }
            ("", "nodes") => (Authors::Nodes, Part::Annotations(NODE_REPORTS)),
            _ => return None,
        },
    )
}

fn authors_of_config_map(name: &str) -> Option<Authors> {
    match name {
        "trireme-nodes"
        | "trireme-authorities"
        | "trireme-revocations"
        | "trireme-settings"
        | "trireme-wireguard" => Some(Authors::Servers),
        "trireme-images" | "kubeadm-config" | "kubelet-config" => Some(Authors::Administrators),
        "trireme-upgrade" => Some(Authors::Nodes),
        _ => None,
    }
}

impl Part {
    /// A write that changes nothing stays allowed, because that is how objects get a new encryption key.
    fn changes(self, new: Option<&Value>, old: Option<&Value>) -> bool {
        let [new, old] = [new, old].map(|object| object.unwrap_or(&Value::Null));
        let differs = |path: &[&str]| !tree::same(tree::at(new, path), tree::at(old, path));
        match self {
            Self::Whole => {
                let ignored = [["metadata", "managedFields"], ["metadata", "resourceVersion"]];
                new.is_null() || old.is_null() || !tree::same_except(new, old, &ignored)
            }
            Self::Kubeconfig => {
                differs(&["data", "kubeconfig"])
                    || differs(&["immutable"])
                    || differs(&["metadata", "labels"])
            }
            Self::Annotations(keys) => {
                !new.is_null() && keys.iter().any(|key| differs(&["metadata", "annotations", key]))
            }
        }
    }
}

/// Whether the user is a server. No CSR gets this group, and nobody may impersonate this user.
pub(crate) fn is_server(user: &UserInfo) -> bool {
    user.username == SERVER && user.in_group("system:masters")
}

/// Whether webhooks and policies must neither change nor refuse the object.
pub(crate) fn is_of_servers(resource: &Resource, object: &Value) -> bool {
    matches!(protection(resource, object), Some((Authors::Servers, _)))
}

/// Refuses a change of a protected object by another user than its authors. `new` is `None` for a deletion.
pub(crate) async fn check(
    state: &State,
    resource: &Resource,
    writer: &mut Writer,
    new: Option<&Value>,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    let object = new.or(old).unwrap_or(&Value::Null);
    let Some((authors, part)) = protection(resource, object) else {
        return Ok(());
    };
    writer.admitted |= authors == Authors::Servers;
    let user = &writer.user;
    if is_server(user)
        || (authors == Authors::Nodes && user.in_group("system:nodes"))
        || !part.changes(new, old)
    {
        return Ok(());
    }
    let everything = AccessRequest::resource("*", "*", "*", "", "", "");
    if authors != Authors::Servers && Box::pin(allowed(state, user, &everything)).await?.allowed {
        return Ok(());
    }
    let who = match authors {
        Authors::Servers => "the cluster's servers",
        Authors::Administrators => "the cluster's administrators",
        Authors::Nodes => "nodes and the cluster's administrators",
    };
    let why = format!("machines follow what this request changes, so only {who} may change it");
    Err(ApiError::forbidden(
        &resource.group_resource(),
        tree::name(object),
        why,
    ))
}
