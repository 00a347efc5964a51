//! Flattens an object to its fields, without what differs in every trial.

use serde_json::Value;
use std::collections::BTreeMap;

/// Fields that count writes, or that the cluster chooses freely. They are left out wherever they occur.
const INCIDENTAL: [&str; 18] = [
    "deployment.kubernetes.io/revision",
    "kubectl.kubernetes.io/last-applied-configuration",
    "managedFields",
    "resourceVersion",
    "generation",
    "observedGeneration",
    "clusterIP",
    "clusterIPs",
    "nodePort",
    "healthCheckNodePort",
    "loadBalancer",
    "nodeName",
    "hostIP",
    "hostIPs",
    "podIP",
    "podIPs",
    "containerID",
    "restartCount",
];
/// Texts that differ in each trial, with `0` for a digit and `f` for a hexadecimal one.
const PATTERNS: [(&str, &str); 2] = [
    ("ffffffff-ffff-ffff-ffff-ffffffffffff", "<uid>"),
    ("0000-00-00T00:00:00", "<time>"),
];
/// The name of the volume with a pod's token, before its random suffix.
const TOKEN_VOLUME: &str = "kube-api-access-";

/// The value at each path of an object, as JSON.
pub(super) type Fields = BTreeMap<String, String>;

/// Whether a path is at or below `pattern`. In that, `*` stands for one key or index.
pub(super) fn is_below(path: &str, pattern: &str) -> bool {
    let Some((before, after)) = pattern.split_once('*') else {
        let rest = path.strip_prefix(pattern);
        return rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']));
    };
    path.strip_prefix(before).is_some_and(|rest| {
        let ends: &[char] = if before.ends_with('[') {
            &[']']
        } else {
            &['.', '[']
        };
        is_below(&rest[rest.find(ends).unwrap_or(rest.len())..], after)
    })
}

/// `general` rewrites each key and text.
pub(super) fn flatten(value: &Value, path: &str, general: &impl Fn(&str) -> String, fields: &mut Fields) {
    match value {
        Value::Object(object) => {
            for (key, value) in object
                .iter()
                .filter(|(key, _)| !INCIDENTAL.contains(&key.as_str()))
            {
                let dot = if path.is_empty() { "" } else { "." };
                flatten(value, &format!("{path}{dot}{}", general(key)), general, fields);
            }
        }
        Value::Array(items) => {
            // The order of conditions, finalizers and owners depends on who came first.
            let key = |item: &Value| match path.rsplit('.').next() {
                Some("conditions") => item["type"].as_str().map(general),
                Some("finalizers") => item.as_str().map(general),
                Some("ownerReferences") => item["name"].as_str().map(general),
                _ => None,
            };
            for (index, item) in items.iter().enumerate() {
                let key = key(item).unwrap_or_else(|| index.to_string());
                flatten(item, &format!("{path}[{key}]"), general, fields);
            }
        }
        Value::String(text) if text.starts_with(TOKEN_VOLUME) => {}
        Value::String(text) => drop(fields.insert(path.to_owned(), Value::from(general(text)).to_string())),
        Value::Null => {}
        other => drop(fields.insert(path.to_owned(), other.to_string())),
    }
}

pub(super) fn without_patterns(text: &str) -> String {
    let mut rest = text;
    let mut general = String::new();
    while let Some(first) = rest.chars().next() {
        let fits = |(wanted, found): (u8, u8)| match wanted {
            b'0' => found.is_ascii_digit(),
            b'f' => found.is_ascii_hexdigit(),
            _ => found == wanted,
        };
        let mut patterns = PATTERNS.iter();
        match patterns
            .find(|(pattern, _)| rest.len() >= pattern.len() && pattern.bytes().zip(rest.bytes()).all(fits))
        {
            Some((pattern, name)) => {
                general += name;
                rest = &rest[pattern.len()..];
                let fraction = rest.strip_prefix('.').filter(|_| pattern.contains('T'));
                rest = fraction.map_or(rest, |digits| {
                    digits.trim_start_matches(|digit: char| digit.is_ascii_digit())
                });
            }
            None => {
                general.push(first);
                rest = &rest[first.len_utf8()..];
            }
        }
    }
    general
}

#[cfg(test)]
mod tests {
    use super::is_below;

    #[test]
    fn a_star_stands_for_one_key_or_index() {
        for (path, pattern, expected) in [
            (
                "status.conditions[a.io/b].message",
                "status.conditions[*].message",
                true,
            ),
            (
                "status.conditions[Ready].reason",
                "status.conditions[*].message",
                false,
            ),
            ("status.nodes.a.since", "status.*.*.since", true),
            ("status.nodes.a.since", "status.*.since", false),
            ("status.attempts[0]", "status.attempts", true),
            ("status.attemptsLeft", "status.attempts", false),
        ] {
            assert_eq!(is_below(path, pattern), expected, "{path}, {pattern}");
        }
    }
}
