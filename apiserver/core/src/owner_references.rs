//! Removes repeated owner references. Follows `dedupOwnerReferences` in
//! `apiserver/pkg/endpoints/handlers/rest.go`.

use std::collections::BTreeSet;

use jsontree::Value;
use kubeview::meta_v1::{ObjectMeta, OwnerReference};
use kubeview::{Object, View};

/// Removes the owner references that equal an earlier one.
/// Returns the warning for the client if there were any.
pub fn deduplicate(object: &mut Value, after_admission: bool) -> Option<String> {
    if Object::new(object).metadata().owner_references().len() < 2 {
        return None;
    }
    let mut seen = BTreeSet::new();
    let mut repeated = Vec::new();
    let mut object = Object::edit(object);
    object
        .metadata()
        .list_mut(ObjectMeta::OWNER_REFERENCES)
        .retain(|reference| {
            let is_first = seen.insert(reference.to_string());
            if !is_first {
                repeated.push(OwnerReference::new(reference).uid().to_owned());
            }
            is_first
        });
    let when = if after_admission {
        " after mutating admission happens"
    } else {
        ""
    };
    (!repeated.is_empty()).then(|| {
        format!(
            ".metadata.ownerReferences contains duplicate entries{when}; API server dedups owner references in 1.20+, \
             and may reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {}",
            repeated.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use jsontree::json;

    #[test]
    fn only_equal_references_are_removed() {
        let a = json!({"uid": "u", "name": "a"});
        let b = json!({"uid": "u", "name": "b"});
        let mut object = json!({"metadata": {"ownerReferences": [a, b, a]}});
        let warning = super::deduplicate(&mut object, false).expect("a warning");
        assert!(warning.ends_with("duplicate UID(s) observed: u"), "{warning}");
        assert_eq!(object["metadata"]["ownerReferences"], json!([a, b]));
        assert_eq!(super::deduplicate(&mut object, false), None);
    }
}
