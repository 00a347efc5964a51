//! The bytes of an object in the store.

use apiserver_core::tree;
use bytes::Bytes;
use jsontree::Value;

const METADATA: &[u8] = b"\"metadata\":{";
/// How many leading bytes are searched for `metadata`. Only the short `kind` and `apiVersion` come before it.
const SEARCH: usize = 512;
/// The most that [`with_resource_version`] adds.
const VERSION_BYTES: usize = r#""resourceVersion":"9223372036854775807","#.len();

/// Serializes an object for the store: `kind`, `apiVersion` and `metadata` first, without the
/// resourceVersion.
pub(crate) fn stored_bytes(value: &Value) -> Vec<u8> {
    const FIRST: [&str; 3] = ["kind", "apiVersion", "metadata"];
    let mut members: Vec<_> = value.as_object().into_iter().flatten().collect();
    let rank = |name: &str| FIRST.iter().take_while(|first| **first != name).count();
    members.sort_by_key(|(name, _)| rank(name.as_str()));
    let mut text = String::with_capacity(value.size().bytes + VERSION_BYTES);
    text.push('{');
    for (index, (name, value)) in members.into_iter().enumerate() {
        let mut value = value.clone();
        if name == "metadata" {
            tree::remove(&mut value, &["resourceVersion"]);
        }
        text.push_str(if index == 0 { "" } else { "," });
        Value::from(name.as_str()).write(&mut text);
        text.push(':');
        value.write(&mut text);
    }
    text.push('}');
    text.into_bytes()
}

/// Adds the resourceVersion to stored bytes without decoding them.
pub(crate) fn with_resource_version(mut stored: Vec<u8>, revision: i64) -> Bytes {
    let head = &stored[..stored.len().min(SEARCH)];
    // kind and apiVersion are plain names, so the first match is the object's own metadata.
    let Some(at) = head.windows(METADATA.len()).position(|window| window == METADATA) else {
        return stored.into();
    };
    let at = at + METADATA.len();
    let separator = if stored.get(at) == Some(&b'}') { "" } else { "," };
    let text = format!("\"resourceVersion\":\"{revision}\"{separator}");
    stored.reserve_exact(text.len());
    stored.splice(at..at, text.bytes());
    stored.into()
}

#[cfg(test)]
mod tests {
    use super::{stored_bytes, with_resource_version};
    use jsontree::{Value, json};

    #[test]
    fn only_the_objects_own_resource_version_is_left_out() {
        let object = json!({"metadata": {"name": "a", "resourceVersion": "9", "uid": "u"},
            "spec": {"metadata": {"resourceVersion": "8"}}, "target": {"resourceVersion": "7"}});
        let expected = concat!(
            r#"{"metadata":{"name":"a","uid":"u"},"#,
            r#""spec":{"metadata":{"resourceVersion":"8"}},"target":{"resourceVersion":"7"}}"#
        );
        assert_eq!(stored_bytes(&object), expected.as_bytes());
        let bare = json!({"metadata": {"resourceVersion": "9"}});
        assert_eq!(stored_bytes(&bare), br#"{"metadata":{}}"#);
    }

    #[test]
    fn the_resource_version_is_added_to_the_objects_own_metadata() {
        let object = json!({"apiVersion": "v1", "data": {"x": "\"metadata\":{"}, "kind": "ConfigMap",
            "metadata": {"name": "a", "resourceVersion": "9"}});
        let stored = stored_bytes(&object);
        assert!(stored.starts_with(br#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name""#));
        let shown: Value = serde_json::from_slice(&with_resource_version(stored, 12)).expect("JSON");
        assert_eq!(shown["metadata"], json!({"name": "a", "resourceVersion": "12"}));
        assert_eq!(shown["data"], object["data"]);
    }
}
