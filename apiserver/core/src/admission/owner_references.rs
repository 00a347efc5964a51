//! Keeps users from deleting objects, or delaying their deletion, through owner references.
//! Follows `plugin/pkg/admission/gc`.

use super::{Context, Outcome, Request};
use crate::authorization::Attributes;
use apiserver_objects_core::GroupVersionKind;
use jsontree::Value;
use kubeview::meta_v1::OwnerReference;
use kubeview::{Object, View};
use std::collections::BTreeSet;

pub(super) fn validate(request: &Request<'_>, object: Option<&Value>, context: &mut Context<'_>) -> Outcome {
    let is_pod_status = request.concerns("", "pods") && request.subresource == "status";
    let Some(object) = object.filter(|_| !is_pod_status) else {
        return Ok(());
    };
    let new = Object::new(object).metadata().owner_references();
    let old = request.old.map(Object::new).unwrap_or_default();
    let old = old.metadata().owner_references();
    if new.as_slice() == old.as_slice() {
        return Ok(());
    }
    let deletion = Attributes {
        api_group: &request.resource.gvr.group,
        subresource: request.subresource,
        namespace: request.namespace,
        name: request.name,
        ..Attributes::for_resource(request.user, "delete", &request.resource.gvr.resource)
    };
    if request.old.is_some() && !context.objects.authorized(&deletion) {
        return Err(request.forbidden("cannot set an ownerRef on a resource you can't delete: , <nil>"));
    }
    let may_finalize = |api_group: &str, resource: &str, namespace: &str, name: &str| {
        context.objects.authorized(&Attributes {
            verb: "update",
            api_group,
            resource,
            subresource: "finalizers",
            namespace,
            name,
            ..deletion
        })
    };
    let blocks = |owner: &OwnerReference<'_>| owner.block_owner_deletion() == Some(true);
    let blocked_before: BTreeSet<&str> = old.iter().filter(blocks).map(|known| known.uid()).collect();
    for owner in new.iter().filter(blocks) {
        if blocked_before.contains(owner.uid()) || may_finalize("*", "*", "", "*") {
            continue;
        }
        let api_version = owner.api_version();
        let kind = owner.kind();
        let gvk = GroupVersionKind::from_api_version(api_version, kind);
        let Some(resource) = context.registry.by_kind(&gvk) else {
            return Err(request.forbidden(format!(
                "cannot set blockOwnerDeletion in this case because cannot find RESTMapping for APIVersion {api_version} \
                 Kind {kind}: no matches for kind \"{kind}\" in version \"{api_version}\""
            )));
        };
        let namespace = if resource.namespaced {
            request.namespace
        } else {
            ""
        };
        if !may_finalize(
            &resource.gvr.group,
            &resource.gvr.resource,
            namespace,
            owner.name(),
        ) {
            return Err(request.forbidden(
                "cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't set finalizers on: , <nil>",
            ));
        }
    }
    Ok(())
}
