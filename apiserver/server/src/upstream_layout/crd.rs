//! Converts a CRD from `v1beta1`, which isn't served, but is the version that kube-apiserver stores.
//!
//! Follows apiextensions-apiserver/pkg/apis/apiextensions/v1/conversion.go (Kubernetes 1.36).

use jsontree::{Map, Value};

/// The fields of the spec that apply to all versions, and their names in each version of `v1`.
const SHARED: [(&str, &str); 4] = [
    ("validation", "schema"),
    ("subresources", "subresources"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

/// Moves the fields of a `v1beta1` spec to their places in `v1`.
pub(super) fn spec_to_v1(spec: &mut Map) {
    spec.remove("version");
    // The field defaults to true in `v1beta1`, and to false in `v1`.
    if spec.remove("preserveUnknownFields") != Some(false.into()) {
        spec.insert("preserveUnknownFields".to_owned(), true.into());
    }
    let shared = SHARED.map(|(old, new)| Some((new.to_owned(), spec.remove(old)?)));
    for version in objects_in(spec.get_mut("versions")) {
        version.extend(shared.iter().flatten().cloned());
        for column in objects_in(version.get_mut("additionalPrinterColumns")) {
            let path = column.remove("JSONPath");
            column.extend(path.map(|path| ("jsonPath".to_owned(), path)));
        }
    }
    if let Some(Value::Object(conversion)) = spec.get_mut("conversion") {
        let moved = [
            ("webhookClientConfig", "clientConfig"),
            ("conversionReviewVersions", "conversionReviewVersions"),
        ];
        let moved = moved.map(|(old, new)| Some((new.to_owned(), conversion.remove(old)?)));
        let webhook: Map = moved.into_iter().flatten().collect();
        if !webhook.is_empty() {
            conversion.insert("webhook".to_owned(), webhook.into());
        }
    }
}

fn objects_in(list: Option<&mut Value>) -> impl Iterator<Item = &mut Map> {
    let items = list.and_then(Value::as_array_mut).into_iter().flatten();
    items.filter_map(Value::as_object_mut)
}
