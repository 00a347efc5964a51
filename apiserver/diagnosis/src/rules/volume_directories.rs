//! Directories of volumes that a node has and the cluster doesn't know, as after a restore.

use crate::context::{Context, holds, metadata};
use crate::finding::Finding;
use crate::kind;
use jsontree::Value;
use kuberules::folder_volumes::{DIRECTORIES, VOLUMES_DIRECTORY};

pub(super) fn orphans(context: &Context<'_>, node: &Value) -> Option<Finding> {
    let annotations = metadata(node).annotations();
    // The list of a silent node may be outdated.
    let names = annotations.get(DIRECTORIES).filter(|_| holds(node, "Ready"))?;
    let parent = annotations.get(VOLUMES_DIRECTORY)?;
    let is_orphan = |name: &&str| !name.is_empty() && context.is_absent(&kind::VOLUME.named("", name));
    let orphans: Vec<_> = names.split(',').filter(is_orphan).collect();
    let cause = match orphans.as_slice() {
        [] => return None,
        [only] => format!("Its directory {only} has no PersistentVolume."),
        [first, rest @ ..] => format!(
            "Its directory {first} and {} more have no PersistentVolume.",
            rest.len()
        ),
    };
    let remedy =
        "No pod gets these files, and nothing removes them. Copy what you need, then remove the directories.";
    Some(
        Finding::warning("orphaned-volume", &cause, remedy)
            .all_evidence(orphans.iter().map(|name| format!("{parent}/{name}")))
            .explains_nothing()
            .for_cluster(),
    )
}
