//! A deleted namespace leaves nothing behind, and its pods go before its ConfigMaps.
//!
//! Source: `docs/tasks/administer-cluster/namespaces` of Kubernetes, and the feature
//! `OrderedNamespaceDeletion`. A creation that is in progress when the deletion begins has five seconds
//! (`namespaceDeletionGracePeriod` in `pkg/controller/namespace/namespace_controller.go`). After a fault, the
//! history's times are too vague to check that.

use super::Judged as _;
use super::{CONFIG_MAPS, Change, PODS};
use chaos_store::Violation;
use std::collections::BTreeMap;
use std::time::Duration;

const NAMESPACES: &str = "/registry/namespaces/";
/// The five seconds, without one for the recorders' delay.
const GRACE_PERIOD: Duration = Duration::from_secs(4);

pub(super) fn check(changes: &[Change], troubled_at: Option<Duration>) -> Result<(), Violation> {
    let mut deletions = changes
        .iter()
        .filter(|change| change.is_of(NAMESPACES) && change.begins_deletion());
    deletions.try_for_each(|deletion| check_one(changes, deletion, troubled_at))
}

fn check_one(changes: &[Change], deletion: &Change, troubled_at: Option<Duration>) -> Result<(), Violation> {
    let namespace = deletion.key.strip_prefix(NAMESPACES);
    // The creation of each object that must go.
    let mut contents: BTreeMap<&str, &Change> = BTreeMap::new();
    let mut is_gone = false;
    for change in changes {
        is_gone |= change.key == deletion.key && change.after.is_none();
        if change.key.rsplit('/').nth(1) == namespace {
            let is_in_time = change.revision < deletion.revision
                || (change.is_before(troubled_at) && change.at < deletion.at + GRACE_PERIOD);
            if change.after.is_none() {
                contents.remove(change.key.as_str());
                let has_pods = contents
                    .values()
                    .any(|left| left.is_of(PODS) && left.revision < deletion.revision);
                change.require(
                    !(has_pods && change.is_of(CONFIG_MAPS)),
                    "the pods of a namespace go first",
                )?;
            } else if change.before.is_none() && is_in_time {
                contents.insert(&change.key, change);
            }
        }
        if let Some(left) = contents.values().next() {
            left.require(!is_gone, "a deleted namespace leaves nothing behind")?;
        }
    }
    Ok(())
}
