//! Shows what a restore would take back, by comparing a backup with the running cluster.

use crate::inspect;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

pub const REGISTRY: &str = "/registry/";
/// These change all the time, aren't objects, or don't simply go back.
const IGNORED: [&str; 10] = [
    "configmaps/kube-system/trireme-",
    "secrets/kube-system/bootstrap-token-",
    "secrets/kube-system/trireme-",
    "rbac.authorization.k8s.io/roles/kube-system/trireme-",
    "rbac.authorization.k8s.io/rolebindings/kube-system/trireme-",
    "events/",
    "coordination.k8s.io/",
    "masterleases/",
    "ranges/",
    "trireme/",
];
/// The API groups whose names have no dot.
const SHORT_GROUPS: [&str; 4] = ["apps", "autoscaling", "batch", "policy"];
const EXAMPLES: usize = 5;

/// The hashes of the stored objects, by their keys.
#[derive(Default)]
pub struct Objects(BTreeMap<String, u64>);

impl Objects {
    pub fn add(&mut self, key: &str, value: &Bytes) {
        if let Some(key) = key.strip_prefix(REGISTRY)
            && !IGNORED.iter().any(|prefix| key.starts_with(prefix))
        {
            let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(value);
            self.0.insert(key.to_owned(), hash);
        }
    }
}

/// Returns a line for each resource that loses, regains or changes objects.
pub fn lines(snapshot: &File, present: &Objects) -> anyhow::Result<Vec<String>> {
    let mut saved = Objects::default();
    inspect::scan(snapshot, &mut |key, value| saved.add(key, value))?;
    Ok(compare(&saved, present))
}

fn compare(Objects(saved): &Objects, Objects(present): &Objects) -> Vec<String> {
    let changed = present.iter().filter_map(|(key, hash)| match saved.get(key) {
        None => Some(("removes", key)),
        Some(former) => (former != hash).then_some(("reverts", key)),
    });
    let deleted = saved.keys().filter(|key| !present.contains_key(*key));
    let mut groups = BTreeMap::<_, Vec<&str>>::new();
    for (verb, key) in changed.chain(deleted.map(|key| ("brings back", key))) {
        let (first, rest) = key.split_once('/').unwrap_or((key, ""));
        let has_group = first.contains('.') || SHORT_GROUPS.contains(&first);
        let (resource, name) = rest
            .split_once('/')
            .filter(|_| has_group)
            .unwrap_or((first, rest));
        groups.entry((verb, resource)).or_default().push(name);
    }
    let line = |((verb, resource), names): ((&str, &str), Vec<&str>)| match names.split_at_checked(EXAMPLES) {
        Some((named, more @ [_, ..])) => {
            format!("{verb} {resource}: {} and {} more", named.join(", "), more.len())
        }
        _ => format!("{verb} {resource}: {}", names.join(", ")),
    };
    groups.into_iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_objects_and_deleted_bindings_are_named() {
        let objects = |entries: &[(&str, &'static str)]| {
            let mut objects = Objects::default();
            for (key, value) in entries {
                objects.add(&format!("{REGISTRY}{key}"), &Bytes::from(*value));
            }
            objects
        };
        let same = ("secrets/a/s", "1");
        let binding = ("rbac.authorization.k8s.io/rolebindings/a/guests", "1");
        let saved = objects(&[same, binding, ("apps/deployments/a/d", "1"), ("events/a/e", "1")]);
        let present = objects(&[same, ("apps/deployments/a/d", "2"), ("persistentvolumes/v", "1")]);
        assert_eq!(
            compare(&saved, &present),
            [
                "brings back rolebindings: a/guests",
                "removes persistentvolumes: v",
                "reverts deployments: a/d"
            ]
        );
    }
}
