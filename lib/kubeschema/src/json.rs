//! Writes JSON as Go does.

/// Serializes a JSON value with the escapes of Go's `json.Marshal`. kube-controller-manager compares the data
/// of ControllerRevisions byte for byte with what it has serialized itself.
pub fn to_go_string(value: &dyn std::fmt::Display) -> String {
    let mut text = value.to_string();
    for c in ['<', '>', '&', '\u{2028}', '\u{2029}'] {
        if text.contains(c) {
            text = text.replace(c, &format!("\\u{:04x}", u32::from(c)));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use jsontree::{RESERVED_KEY, json};

    #[test]
    fn no_key_has_a_special_meaning_in_protobuf() {
        let value = json!([{RESERVED_KEY: "[1]"}, null, true, -1, u64::MAX, f64::MAX, "\n"]);
        let revision = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "data": {"a": value}});
        let message = crate::protobuf::encode(&revision).unwrap();
        assert_eq!(
            crate::protobuf::decode(&message).unwrap().1["data"],
            revision["data"]
        );
    }
}
