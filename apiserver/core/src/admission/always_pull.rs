//! Makes pods pull their images at each start, so that a pod can't use an image that another's credentials
//! have pulled. Follows `plugin/pkg/admission/alwayspullimages`.

use super::{Context, Outcome, Request};
use apiserver_objects_core::field_error::{FieldError, FieldPath};
use jsontree::Value;
use kubeview::core_v1::{Container, Pod, PodSpec};
use kubeview::{List, View};
use std::collections::BTreeSet;

const ALWAYS: &str = "Always";

/// Whether the request creates a pod or gives it a new image. Other updates must leave the policy as it is.
fn applies(request: &Request<'_>, pod: &Value) -> bool {
    if !request.is("", "pods") {
        return false;
    }
    let old = request.old.map(Pod::new).unwrap_or_default().spec();
    let known: BTreeSet<&str> = old.all_containers().map(|container| container.image()).collect();
    let mut containers = Pod::new(pod).spec().all_containers();
    containers.any(|container| !known.contains(container.image()))
}

pub(super) fn mutate(request: &Request<'_>, pod: &mut Value, _: &mut Context<'_>) -> Outcome {
    if !applies(request, pod) {
        return Ok(());
    }
    let mut pod = Pod::edit(pod);
    let mut spec = pod.spec();
    for mut container in spec.init_containers() {
        container.image_pull_policy().set(ALWAYS);
    }
    for mut container in spec.containers() {
        container.image_pull_policy().set(ALWAYS);
    }
    for mut container in spec.ephemeral_containers() {
        container.image_pull_policy().set(ALWAYS);
    }
    for mut volume in spec.volumes() {
        if let Some(mut image) = volume.image().present() {
            image.pull_policy().set(ALWAYS);
        }
    }
    Ok(())
}

/// Rejects a pod whose policy a webhook has changed back.
pub(super) fn validate(request: &Request<'_>, object: Option<&Value>, _: &mut Context<'_>) -> Outcome {
    let Some(pod) = object.filter(|pod| applies(request, pod)) else {
        return Ok(());
    };
    let spec = Pod::new(pod).spec();
    let refuse = |list, index, field, policy: &str| {
        let path = FieldPath::new("spec").child(list).index(index).child(field);
        Err(request.forbidden(FieldError::not_supported(&path, policy, &[ALWAYS])))
    };
    for list in PodSpec::CONTAINER_LISTS {
        for (index, container) in spec.get_as::<List<Container>>(list).iter().enumerate() {
            if container.image_pull_policy() != ALWAYS {
                return refuse(list, index, "imagePullPolicy", container.image_pull_policy());
            }
        }
    }
    for (index, volume) in spec.volumes().iter().enumerate() {
        let image = volume.image();
        if image.is_set() && image.pull_policy() != ALWAYS {
            return refuse(PodSpec::VOLUMES, index, "image.pullPolicy", image.pull_policy());
        }
    }
    Ok(())
}
