//! Lists the containers of a pod with their field paths.

use apiserver_objects_core::field_error::FieldPath;
use kubeview::core_v1::{Container, PodSpec};
use kubeview::{List, View};

use crate::validation::check::items;

/// Returns the init, regular and ephemeral containers of the spec at `path`, each with its own path.
pub fn all_containers<'a>(spec: PodSpec<'a>, path: &FieldPath) -> Vec<(Container<'a>, FieldPath)> {
    let mut all = Vec::new();
    for list in PodSpec::CONTAINER_LISTS {
        all.extend(items(spec.get_as::<List<Container>>(list), &path.child(list)));
    }
    all
}
