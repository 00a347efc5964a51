//! Decodes the objects of a list or a watch one at a time, without their managed fields.
//!
//! An object that can't contain schemaless values is decoded directly, and adapted only if that fails. Any
//! other object is checked against its schema first, because a schemaless value may need a stand-in although
//! it can be decoded.

use super::route::Route;
use super::slot::Slot;
use bytes::Bytes;
use serde::de::IgnoredAny;
use std::borrow::Cow;

const MANAGED_FIELDS: &str = "\"managedFields\"";

pub(crate) struct Decoder {
    /// The type of one object. `None` if the request's path isn't that of a resource.
    route: Option<Route>,
    /// Whether managed fields are the only schemaless values of the objects.
    is_plain: bool,
    unread: &'static [&'static str],
}

impl Decoder {
    /// Creates the decoder for the items of a list request.
    /// `is_metadata` says that only their metadata is decoded.
    pub(crate) fn new(list: &http::request::Parts, is_metadata: bool) -> Self {
        let route = Route::from_request(list).map(|route| match route.response {
            Slot::List(root) => Route {
                response: Slot::root(root),
                ..route
            },
            _ => route,
        });
        let is_plain = is_metadata || route.as_ref().is_none_or(|route| is_plain(route.response));
        Self {
            route,
            is_plain,
            unread: &[],
        }
    }

    /// Lists and objects with these names become `null` at any depth, which is faster than decoding them.
    pub(crate) fn skipping(self, unread: &'static [&'static str]) -> Self {
        Self { unread, ..self }
    }

    pub(crate) fn decode<R>(
        &self,
        json: &str,
        from_json: fn(&str) -> serde_json::Result<R>,
    ) -> serde_json::Result<R> {
        let json = without_members(json, self.unread);
        let (json, has_managed_fields) = without_managed_fields(&json);
        if self.is_plain
            && !has_managed_fields
            && let Ok(object) = from_json(&json)
        {
            return Ok(object);
        }
        let mut json = Bytes::from(json.into_owned());
        if let Some(route) = &self.route {
            (json, _) = super::adapt(route, json);
        }
        from_json(&String::from_utf8_lossy(&json))
    }
}

fn is_plain(slot: Slot) -> bool {
    match slot {
        Slot::Scalar(_) | Slot::ApiVersion(_) | Slot::Kind(_) => true,
        Slot::Array(_) => slot.item().is_some_and(is_plain),
        Slot::Map(_) => is_plain(slot.member("")),
        Slot::Object(object) => object
            .fields()
            .all(|(field, _)| &*field.json == "managedFields" || is_plain(slot.member(&field.json))),
        _ => false,
    }
}

/// Inside a string, quotes are escaped. So only a member's name can match, and only in compact JSON.
fn without_members<'a>(json: &'a str, names: &[&str]) -> Cow<'a, str> {
    if names.is_empty() {
        return json.into();
    }
    let mut kept = String::with_capacity(json.len());
    let (mut copied, mut searched) = (0, 0);
    while let Some(found) = memchr::memchr2(b'{', b'[', &json.as_bytes()[searched..]) {
        let start = searched + found;
        searched = start + 1;
        let name = last_name(&json.as_bytes()[..start]);
        if name.is_some_and(|name| names.iter().any(|unread| unread.as_bytes() == name)) {
            let mut values = serde_json::Deserializer::from_str(&json[start..]).into_iter::<IgnoredAny>();
            if let Some(Ok(_)) = values.next() {
                kept.extend([&json[copied..start], "null"]);
                searched = start + values.byte_offset();
                copied = searched;
            }
        }
    }
    (kept + &json[copied..]).into()
}

/// Returns the name of the member whose value follows `json`.
fn last_name(json: &[u8]) -> Option<&[u8]> {
    let [rest @ .., b'"', b':'] = json else {
        return None;
    };
    let (before, name) = rest.split_at(memchr::memrchr(b'"', rest)? + 1);
    matches!(before, [.., b',' | b'{', _]).then_some(name)
}

/// Replaces the object's own managed fields with `null`.
/// Also returns whether others may remain, such as a template's.
fn without_managed_fields(json: &str) -> (Cow<'_, str>, bool) {
    if !json.contains(MANAGED_FIELDS) {
        return (json.into(), false);
    }
    let metadata = super::tree::member(json, "metadata");
    let Some(fields) = metadata.and_then(|metadata| super::tree::member(metadata, "managedFields")) else {
        return (json.into(), true);
    };
    let start = fields.as_ptr().addr() - json.as_ptr().addr();
    let before = &json[..start];
    let after = &json[start + fields.len()..];
    let has_others = before.matches(MANAGED_FIELDS).count() > 1 || after.contains(MANAGED_FIELDS);
    ([before, "null", after].concat().into(), has_others)
}

#[cfg(test)]
mod tests {
    use super::Decoder;
    use crate::adapter::stand_ins::VERBATIM;
    use crate::is_unreadable;
    use k8s_openapi::api::apps::v1::ReplicaSet;
    use k8s_openapi::api::core::v1::Pod;
    use kubekinds::Decode as _;
    use serde_json::json;

    fn decoder(path: &str) -> Decoder {
        Decoder::new(&http::Request::get(path).body(()).unwrap().into_parts().0, false)
    }

    #[test]
    fn only_kinds_with_schemaless_values_are_checked_first() {
        for (path, is_plain) in [
            ("/api/v1/pods", true),
            ("/api/v1/nodes", true),
            ("/apis/apps/v1/replicasets", true),
            ("/apis/apps/v1/controllerrevisions", false),
            ("/apis/resource.k8s.io/v1/resourceclaims", false),
            ("/apis/example.com/v1/boats", false),
        ] {
            assert_eq!(decoder(path).is_plain, is_plain, "{path}");
        }
    }

    #[test]
    fn managed_fields_are_skipped_and_the_rest_is_adapted() {
        let pod = json!({"metadata": {"labels": {"managedFields": "kept"}, "managedFields": [{"time": 7}]},
            "status": {"startTime": "9999-12-31T23:59:59Z"}});
        let pod: Pod = decoder("/api/v1/pods")
            .decode(&pod.to_string(), Pod::from_json)
            .unwrap();
        assert!(pod.metadata.managed_fields.is_none() && !is_unreadable(&pod.metadata));
        assert_eq!(pod.metadata.labels.unwrap()["managedFields"], "kept");
        assert!(pod.status.unwrap().start_time.is_some());
    }

    #[test]
    fn unread_members_are_skipped_but_no_text_that_looks_like_them() {
        let labels = json!({"env": "kept", "text": r#"{"env":[1],"env":{}}"#});
        let containers = json!([{"env": [{"name": "]}"}], "envFrom": [{}], "name": "a"}]);
        let pod = json!({"metadata": {"annotations": labels}, "spec": {"containers": containers}});
        let decoder = decoder("/api/v1/pods").skipping(&["env"]);
        let pod = json!(decoder.decode(&pod.to_string(), Pod::from_json).unwrap());
        assert_eq!(pod["metadata"]["annotations"], labels);
        assert_eq!(pod["spec"]["containers"], json!([{"envFrom": [{}], "name": "a"}]));
    }

    #[test]
    fn only_a_whole_name_is_skipped() {
        for (json, expected) in [
            (
                r#"{"env":{"env":[]},"a":{"env":[1]}}"#,
                r#"{"env":null,"a":{"env":null}}"#,
            ),
            (r#"{"myenv":[],"a\"env":[],"env":1}"#, ""),
            (r#"{"a,\"env":[],"b":[["env"]]}"#, ""),
            (r#"{"env":[1,"#, ""),
        ] {
            let expected = if expected.is_empty() { json } else { expected };
            assert_eq!(super::without_members(json, &["env"]), expected);
        }
    }

    #[test]
    fn a_value_that_looks_like_a_stand_in_is_wrapped() {
        let metadata = json!({"managedFields": [{"fieldsV1": {VERBATIM: "1"}}]});
        let set = json!({"metadata": metadata, "spec": {"template": {"metadata": metadata}}});
        let decoder = decoder("/apis/apps/v1/replicasets");
        let set = json!(decoder.decode(&set.to_string(), ReplicaSet::from_json).unwrap());
        let fields = &set["spec"]["template"]["metadata"]["managedFields"][0]["fieldsV1"];
        assert_eq!(fields[VERBATIM], json!({VERBATIM: "1"}).to_string());
    }
}
