//! Validates ConfigMaps and Secrets.

use apiserver_objects_core::field_error::{ErrorList, FieldError, FieldPath};
use base64::Engine;
use jsontree::Value;
use kubeview::core_v1::{ConfigMap, Secret};
use kubeview::{Field, View};

use super::check;

/// The maximum total size of an object's values in bytes. Keys don't count.
const MAX_SIZE: usize = 1024 * 1024;
const SERVICE_ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";

pub(super) fn config_map(object: &Value) -> ErrorList {
    let map = ConfigMap::new(object);
    let mut errors = ErrorList::new();
    let data = FieldPath::new("data");
    let binary = FieldPath::new("binaryData");
    let mut total = 0;
    for (key, value) in map.data().iter() {
        errors.extend(check::config_map_key(key, &data.key(key)));
        if map.binary_data().contains_key(key) {
            let why = "duplicate of key present in binaryData";
            errors.push(FieldError::invalid(&data.key(key), key, why));
        }
        total += value.len();
    }
    for (key, value) in map.binary_data().iter() {
        errors.extend(check::config_map_key(key, &binary.key(key)));
        total += decoded_len(value);
    }
    if total > MAX_SIZE {
        errors.push(FieldError::too_long(&FieldPath::new("[]"), MAX_SIZE));
    }
    errors
}

fn decoded_len(base64: &str) -> usize {
    base64.trim_end_matches('=').len() * 3 / 4
}

pub(super) fn secret(object: &Value) -> ErrorList {
    let secret = Secret::new(object);
    let data = secret.data();
    let path = FieldPath::new("data");
    let mut errors = ErrorList::new();
    for key in data.keys() {
        errors.extend(check::config_map_key(key, &path.key(key)));
    }
    if data.iter().map(|(_, value)| decoded_len(value)).sum::<usize>() > MAX_SIZE {
        errors.push(FieldError::too_long(&path, MAX_SIZE));
    }
    let account = secret.metadata().annotations().get(SERVICE_ACCOUNT_NAME);
    if secret.type_() == "kubernetes.io/service-account-token" && account.is_none_or(str::is_empty) {
        let path = FieldPath::new("metadata.annotations").key(SERVICE_ACCOUNT_NAME);
        errors.push(FieldError::required(&path, ""));
    }
    let required: &[&str] = match secret.type_() {
        "kubernetes.io/dockercfg" => &[".dockercfg"],
        "kubernetes.io/dockerconfigjson" => &[".dockerconfigjson"],
        "kubernetes.io/ssh-auth" => &["ssh-privatekey"],
        "kubernetes.io/tls" => &["tls.crt", "tls.key"],
        // A basic-auth Secret needs only one of the keys `username` and `password`.
        "kubernetes.io/basic-auth" if !data.contains_key("username") && !data.contains_key("password") => {
            &["username", "password"]
        }
        _ => &[],
    };
    for key in required {
        let path = path.key(key);
        match data.get(key) {
            None => errors.push(FieldError::required(&path, "")),
            Some("") if *key == "ssh-privatekey" => errors.push(FieldError::required(&path, "")),
            Some(value) if key.starts_with(".docker") && !is_json_object(value) => {
                errors.push(FieldError::invalid(
                    &path,
                    "<secret contents redacted>",
                    "invalid JSON",
                ));
            }
            Some(_) => {}
        }
    }
    errors
}

fn is_json_object(base64: &str) -> bool {
    let decoded = base64::engine::general_purpose::STANDARD.decode(base64);
    decoded.is_ok_and(|bytes| jsontree::parse(&bytes).is_ok_and(|json| json.is_object() || json.is_null()))
}

pub(super) fn config_map_update(new: &Value, old: &Value) -> ErrorList {
    let fields = [ConfigMap::IMMUTABLE, ConfigMap::DATA, ConfigMap::BINARY_DATA];
    frozen(
        ConfigMap::new(new),
        ConfigMap::new(old),
        ConfigMap::IMMUTABLE,
        &fields,
    )
}

pub(super) fn secret_update(new: &Value, old: &Value) -> ErrorList {
    let (new, old) = (Secret::new(new), Secret::new(old));
    let mut errors = check::immutable(new, old, &[Secret::TYPE], &FieldPath::default());
    errors.extend(frozen(
        new,
        old,
        Secret::IMMUTABLE,
        &[Secret::IMMUTABLE, Secret::DATA],
    ));
    errors
}

/// Checks that `fields` are unchanged, if `flag` is true in the old object.
fn frozen<'a, V: View<'a>>(new: V, old: V, flag: Field<V>, fields: &[Field<V>]) -> ErrorList {
    let changed = fields
        .iter()
        .filter(|&&field| old.get_as(flag) && check::changed(new, old, field));
    let why = "field is immutable when `immutable` is set";
    changed
        .map(|field| FieldError::forbidden(&FieldPath::new(field.name()), why))
        .collect()
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use jsontree::json;

    #[test]
    fn a_string_in_a_docker_configuration_is_not_read_as_another_document() {
        let text = json!({jsontree::RESERVED_KEY: "[".repeat(200)}).to_string();
        let encoded = base64::engine::general_purpose::STANDARD.encode(text);
        let secret =
            json!({"type": "kubernetes.io/dockerconfigjson", "data": {".dockerconfigjson": encoded}});
        assert!(super::secret(&secret).is_empty());
    }
}
