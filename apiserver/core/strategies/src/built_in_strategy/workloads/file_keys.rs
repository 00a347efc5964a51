//! Treats an absent `fileKeyRef.optional` of an environment variable as equal to `false`.
//!
//! Upstream defaults the field to `false`. Stored templates lack it, and a default would roll out their pods.
//! So an update that differs only in this respect keeps what is stored.

use apiserver_objects_core::pod::template_path;
use apiserver_objects_core::tree;
use jsontree::Value;
use kubeview::core_v1::{Container, FileKeySelector, PodTemplateSpec};
use kubeview::{Edit, Read, View};

use super::super::hooks::Resource;

pub(super) fn keep_spelling((group, plural): Resource<'_>, new: &mut Value, old: &Value) {
    let at = match (plural, template_path(group, plural)) {
        ("pods", _) => &[][..],
        (_, Some(at)) => at,
        _ => return,
    };
    let before = PodTemplateSpec::read(tree::at(old, at)).spec();
    if PodTemplateSpec::read(tree::at(new, at)).spec().raw() == before.raw() {
        return;
    }
    let Some(pod) = at.iter().try_fold(new, |value, field| value.get_mut(field)) else {
        return;
    };
    let mut pod = PodTemplateSpec::edit(pod);
    let mut spec = pod.spec();
    spec.init_containers()
        .zip(before.init_containers())
        .for_each(container);
    spec.containers().zip(before.containers()).for_each(container);
    for (now, before) in spec.ephemeral_containers().zip(before.ephemeral_containers()) {
        container((now.cast(), before.cast()));
    }
}

fn container((mut now, before): (Edit<'_, Container<'static>>, Container<'_>)) {
    let is_required = |key: FileKeySelector<'_>| key.is_set() && key.optional() != Some(true);
    for (mut variable, before) in now.env().zip(before.env()) {
        let before = before.value_from().file_key_ref();
        if is_required(before) && is_required(variable.view().value_from().file_key_ref()) {
            variable
                .value_from()
                .file_key_ref()
                .copy_from(before, FileKeySelector::OPTIONAL);
        }
    }
}
