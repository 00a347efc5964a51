//! Takes one change out of an object, and keeps the later ones.

use serde_json::{Map, Value};

/// The path of a field that has changed again.
#[derive(Debug, PartialEq, Eq)]
pub struct Conflict(pub String);

/// Returns `now` without the change from `before` to `after`. `None` stands for an absent field.
pub fn revert(
    path: &str,
    before: Option<&Value>,
    after: Option<&Value>,
    now: Option<&Value>,
) -> Result<Option<Value>, Conflict> {
    if before == after || before == now {
        return Ok(now.cloned());
    }
    if after == now {
        return Ok(before.cloned());
    }
    let empty = Value::Object(Map::new());
    match [before, after, now].map(|value| value.unwrap_or(&empty)) {
        [Value::Object(before), Value::Object(after), Value::Object(now)] => {
            let mut fields = Map::new();
            for name in now
                .keys()
                .chain(before.keys().filter(|name| !now.contains_key(*name)))
            {
                let path = if path.is_empty() {
                    name.clone()
                } else {
                    format!("{path}.{name}")
                };
                let value = revert(&path, before.get(name), after.get(name), now.get(name))?;
                fields.extend(value.map(|value| (name.clone(), value)));
            }
            Ok(Some(Value::Object(fields)))
        }
        [Value::Array(before), Value::Array(after), Value::Array(now)]
            if names(now).is_some() && names(before) == names(now) && names(after) == names(now) =>
        {
            let mut items = Vec::new();
            for ((before, after), now) in before.iter().zip(after).zip(now) {
                let path = format!("{path}[{}]", now["name"].as_str().unwrap_or_default());
                items.extend(revert(&path, Some(before), Some(after), Some(now))?);
            }
            Ok(Some(Value::Array(items)))
        }
        _ => Err(Conflict(path.to_owned())),
    }
}

fn names(items: &[Value]) -> Option<Vec<&str>> {
    items.iter().map(|item| item["name"].as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::{Conflict, revert};
    use serde_json::{Value, json};

    fn reverted(before: &Value, after: &Value, now: &Value) -> Result<Option<Value>, Conflict> {
        revert("", Some(before), Some(after), Some(now))
    }

    #[test]
    fn later_changes_to_other_fields_stay() {
        let pod =
            |image: &str, cpu: i64| json!({"containers": [{"name": "web", "image": image, "cpu": cpu}]});
        assert_eq!(
            reverted(&pod("1", 1), &pod("2", 1), &pod("2", 5)),
            Ok(Some(pod("1", 5)))
        );
        assert_eq!(
            reverted(
                &json!({"a": 1}),
                &json!({"labels": {"b": 1}}),
                &json!({"labels": {"b": 1, "c": 1}})
            ),
            Ok(Some(json!({"a": 1, "labels": {"c": 1}})))
        );
    }

    #[test]
    fn a_later_change_to_the_same_field_is_a_conflict() {
        let pod = |image: &str| json!({"containers": [{"name": "web", "image": image}]});
        assert_eq!(
            reverted(&pod("1"), &pod("2"), &pod("3")),
            Err(Conflict("containers[web].image".to_owned()))
        );
        assert_eq!(
            reverted(&json!({"a": 1}), &json!({"a": 2}), &json!({})),
            Err(Conflict("a".to_owned()))
        );
        assert_eq!(reverted(&pod("1"), &pod("2"), &pod("1")), Ok(Some(pod("1"))));
    }
}
