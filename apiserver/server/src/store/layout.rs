//! Where the store keeps what. An object's key is `/registry/[GROUP/]RESOURCE/[NAMESPACE/]NAME`.

use apiserver_core::GroupResource;

pub(crate) const REGISTRY: &str = "/registry/";
pub(crate) const EVENTS: &str = "/registry/events/";
pub(crate) const LEASES: &str = "/registry/coordination.k8s.io/leases/";
pub(crate) const PODS: &str = "/registry/pods/";
/// The author of the write that has the same revision.
pub(crate) const AUTHOR: &str = "/registry/trireme/author";
/// The last request to erase an object's past. Each server's history finds it in its watch.
pub(crate) const ERASURE: &str = "/registry/trireme/erasure";
/// The directories below [`REGISTRY`] that hold state of API servers instead of objects: ours, and
/// kube-apiserver's.
const SERVER_STATE: [&str; 5] = ["trireme", "masterleases", "peerserverleases", "ranges", "health"];
/// The API groups whose names have no dot. The group of a CRD always has one.
const SHORT_GROUPS: [&str; 4] = ["apps", "autoscaling", "batch", "policy"];

/// Whether a key below [`REGISTRY`], given without that prefix, belongs to something other than an object.
pub(crate) fn is_server_state(below_registry: &str) -> bool {
    let directory = below_registry.split('/').next();
    directory.is_some_and(|directory| SERVER_STATE.contains(&directory))
}

/// Returns the resource of the object that is stored at `key`, or `None` if that isn't an object's key.
pub(crate) fn resource_of(key: &str) -> Option<GroupResource> {
    parts(key).map(|(group, resource, _)| GroupResource::new(group, resource))
}

/// Splits an object's key into the key prefix of its resource, and `[NAMESPACE/]NAME`.
pub(crate) fn split_key(key: &str) -> Option<(&str, &str)> {
    parts(key).map(|(.., rest)| key.split_at(key.len() - rest.len()))
}

/// Returns the group, the resource and the rest of an object's key.
fn parts(key: &str) -> Option<(&str, &str, &str)> {
    let below = key
        .strip_prefix(REGISTRY)
        .filter(|below| !is_server_state(below))?;
    let (first, rest) = below.split_once('/')?;
    if first.contains('.') || SHORT_GROUPS.contains(&first) {
        let (resource, rest) = rest.split_once('/')?;
        Some((first, resource, rest))
    } else {
        Some(("", first, rest))
    }
}

/// Returns the exclusive end of the key range with this prefix.
pub(crate) fn prefix_end(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    // Prefixes end with '/', so the increment can't overflow.
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}

#[cfg(test)]
mod tests {
    use super::{resource_of, split_key};
    use apiserver_core::Registry;

    #[test]
    fn the_key_of_every_stored_resource_leads_back_to_it() {
        for resource in Registry::built_in().stored() {
            assert_eq!(
                resource_of(&resource.key("a", "b.c")),
                Some(resource.group_resource())
            );
            let key = resource.key("a", "b.c");
            assert_eq!(split_key(&key).expect("an object").0, resource.key_prefix(""));
        }
        assert_eq!(resource_of("/registry/ranges/servicenodeports/30000"), None);
    }
}
