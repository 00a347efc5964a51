//! Shows admission policies the whole floats of a custom resource as the client sent them.
//!
//! Upstream decodes `1.0` as a float, which is a `double` in CEL. It becomes `1` only when it is encoded
//! for a webhook or the store. Here defaulting converts it, so it is restored for policies.

use jsontree::Value;

/// The object of a request before defaulting, if it has a whole float.
#[derive(Clone, Default)]
pub(crate) struct WholeFloats(Option<Value>);

impl WholeFloats {
    pub(crate) fn find(sent: &Value) -> Self {
        Self(has_whole_float(sent).then(|| sent.clone()))
    }

    /// Returns `object` with a float wherever the request had one of the same value.
    pub(crate) fn restored(&self, object: &Value) -> Value {
        let mut object = object.clone();
        if let Some(sent) = &self.0 {
            restore(&mut object, sent);
        }
        object
    }
}

fn has_whole_float(value: &Value) -> bool {
    match value {
        Value::Object(map) => map.values().any(has_whole_float),
        Value::Array(list) => list.iter().any(has_whole_float),
        _ => value.is_f64() && value.as_f64().is_some_and(|float| float.fract() == 0.0),
    }
}

fn restore(value: &mut Value, sent: &Value) {
    match value {
        Value::Object(map) => {
            for (name, below) in map.iter_mut() {
                restore(below, &sent[name.as_str()]);
            }
        }
        Value::Array(list) => {
            for (index, below) in list.iter_mut().enumerate() {
                restore(below, &sent[index]);
            }
        }
        _ if sent.is_f64() && value.as_f64() == sent.as_f64() => value.clone_from(sent),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::WholeFloats;
    use jsontree::json;

    #[test]
    fn only_unchanged_floats_are_restored() {
        let floats = WholeFloats::find(&json!({"list": [1.0, 1, 1.0], "removed": 1.0}));
        let restored = floats.restored(&json!({"added": [1], "list": [1, 1, 2]}));
        assert_eq!(restored.to_string(), r#"{"added":[1],"list":[1.0,1,2]}"#);
    }
}
