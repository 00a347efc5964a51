//! The difference between two states of an object, as lines of YAML.

use serde_json::Value;
use similar::TextDiff;
use std::time::Duration;
use trireme_host::output::printable;

/// After this time, a difference is no longer the shortest possible.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
/// Fields that change because others do.
const BOOKKEEPING: [&str; 3] = ["managedFields", "resourceVersion", "generation"];
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

fn manifest(object: Option<&Value>) -> anyhow::Result<String> {
    let Some(mut object) = object.cloned() else {
        return Ok(String::new());
    };
    remove(&mut object, "", "status");
    for field in BOOKKEEPING {
        remove(&mut object, "/metadata", field);
    }
    remove(&mut object, "/metadata/annotations", LAST_APPLIED);
    Ok(yaml::to_string(&object)?)
}

/// Removes a field from the map at the JSON pointer `parent`.
pub fn remove(object: &mut Value, parent: &str, field: &str) {
    if let Some(Value::Object(fields)) = object.pointer_mut(parent) {
        fields.retain(|name, _| name != field);
    }
}

/// Returns a unified diff that is safe for a terminal. `None` stands for an object that doesn't exist.
pub fn lines(before: Option<&Value>, after: Option<&Value>) -> anyhow::Result<Vec<String>> {
    let before = manifest(before)?;
    let after = manifest(after)?;
    let difference = TextDiff::configure()
        .timeout(SEARCH_TIMEOUT)
        .diff_lines(&before, &after);
    Ok(difference
        .unified_diff()
        .to_string()
        .lines()
        .map(printable)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::lines;
    use serde_json::json;

    #[test]
    fn a_file_in_a_config_map_is_compared_by_lines() {
        let map = |version: &str, text: &str| json!({"metadata": {"resourceVersion": version}, "data": {"f": text}});
        let all = lines(Some(&map("1", "a\nb\nc\n")), Some(&map("2", "a\nx\nc\n"))).unwrap();
        let changed = all.iter().filter(|line| line.starts_with(['-', '+']));
        assert_eq!(
            changed.map(|line| line.replace(' ', "")).collect::<Vec<_>>(),
            ["-b", "+x"]
        );
    }
}
