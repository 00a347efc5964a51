//! Feeds the request parsers random input from a fixed seed: valid input must round-trip, and invalid input
//! must be an error.

use apiserver_core::continue_token::ContinueToken;
use apiserver_core::field_selector::{self, FieldRequirement};
use apiserver_core::field_validation::{Target, parse_json, parse_yaml};
use apiserver_core::options::FieldValidation;
use apiserver_core::patch::{PatchType, patch};
use apiserver_core::{GroupVersionKind, label_selector};
use jsontree::{Map, Value, json};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use std::collections::BTreeMap;
use std::fmt::Debug;

fn each<T: Debug>(
    cases: u32,
    input: impl Strategy<Value = T>,
    holds: impl Fn(T) -> Result<(), TestCaseError>,
) {
    let config = Config {
        cases,
        failure_persistence: None,
        ..Config::default()
    };
    let mut runner = TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &[5; 32]));
    runner
        .run(&input, holds)
        .unwrap_or_else(|failure| panic!("{failure}"));
}

/// The model of one label requirement.
#[derive(Debug, Clone)]
enum Condition {
    In(Vec<String>, bool),
    Exists(bool),
}

impl Condition {
    fn written(&self, key: &str, spaced: bool) -> String {
        let space = if spaced { " " } else { "" };
        match self {
            Self::In(values, true) if values.len() == 1 => format!("{key}{space}={space}{}", values[0]),
            Self::In(values, false) if values.len() == 1 => format!("{key}{space}!={space}{}", values[0]),
            Self::In(values, true) => format!("{key} in{space}({})", values.join(",")),
            Self::In(values, false) => format!("{key} notin{space}({})", values.join(", ")),
            Self::Exists(true) => key.to_owned(),
            Self::Exists(false) => format!("!{space}{key}"),
        }
    }

    fn holds(&self, value: Option<&String>) -> bool {
        match self {
            Self::In(values, wanted) => value.is_some_and(|value| values.contains(value)) == *wanted,
            Self::Exists(wanted) => value.is_some() == *wanted,
        }
    }
}

#[test]
fn a_label_selector_selects_what_its_conditions_mean() {
    let value = || prop_oneof![Just(String::new()), "[ab]", "in", "notin", "a\\.b"];
    let condition = prop_oneof![
        (prop::collection::vec(value(), 1..4), any::<bool>())
            .prop_map(|(values, wanted)| Condition::In(values, wanted)),
        any::<bool>().prop_map(Condition::Exists),
    ];
    let key = || prop_oneof!["[xy]", Just("example.com/x".to_owned()), Just("in".to_owned())];
    let input = (
        prop::collection::vec((key(), condition, any::<bool>()), 0..4),
        prop::collection::btree_map(key(), value(), 0..4),
    );
    each(
        2000,
        input,
        |(conditions, labels): (_, BTreeMap<String, String>)| {
            let written: Vec<String> = conditions
                .iter()
                .map(|(key, condition, spaced): &(String, Condition, bool)| condition.written(key, *spaced))
                .collect();
            let text = written.join(",");
            let selector = label_selector::parse(&text)
                .map_err(|error| TestCaseError::fail(format!("{text}: {error}")))?;
            let wanted = conditions
                .iter()
                .all(|(key, condition, _)| condition.holds(labels.get(key)));
            let found = selector.matches_labels(|key| labels.get(key).map(String::as_str));
            prop_assert_eq!(found, wanted, "{} with {:?}", text, labels);
            Ok(())
        },
    );
}

/// Follows `parseValues` in upstream's `labels/selector.go`.
#[test]
fn empty_parentheses_stand_for_the_empty_value() {
    let selector = label_selector::parse("a in ()").expect("valid");
    let matches = [Some(""), Some("b"), None].map(|value| selector.matches_labels(|_| value));
    assert_eq!(matches, [true, false, false]);
}

#[test]
fn a_field_selector_reads_back_with_everything_that_is_escaped() {
    let requirement = ("[a-z.]{1,9}", "[a-c\\\\,=! ]{0,6}", any::<bool>());
    each(2000, prop::collection::vec(requirement, 0..4), |requirements| {
        let escaped = |value: &str| -> String {
            value
                .chars()
                .flat_map(|c| {
                    matches!(c, '\\' | ',' | '=')
                        .then_some('\\')
                        .into_iter()
                        .chain([c])
                })
                .collect()
        };
        let written: Vec<String> = requirements
            .iter()
            .map(|(field, value, negated)| {
                let operator = if *negated { "!=" } else { "=" };
                format!("{field}{operator}{}", escaped(value))
            })
            .collect();
        let read = field_selector::parse(&written.join(","));
        let meant: Vec<FieldRequirement> = requirements
            .into_iter()
            .map(|(field, value, negated)| FieldRequirement {
                field,
                value,
                negated,
            })
            .collect();
        prop_assert_eq!(read.map(|selector| selector.requirements), Ok(meant));
        Ok(())
    });
}

#[test]
fn a_continue_token_reads_back_and_leads_nowhere_else() {
    let token = (1..i64::MAX, "[a-z0-9/.\u{0}é-]{1,20}");
    each(2000, token, |(resource_version, start_key)| {
        let token = ContinueToken {
            resource_version,
            start_key: start_key.clone(),
        };
        let leaves =
            start_key.starts_with('/') || start_key.split('/').any(|part| matches!(part, "." | ".."));
        match ContinueToken::decode(&token.encode()) {
            Ok(read) => prop_assert!(read == token && !leaves, "{start_key:?}"),
            Err(error) => prop_assert!(leaves, "{start_key:?}: {error}"),
        }
        Ok(())
    });
}

#[test]
fn nonsense_is_an_error_and_never_a_panic() {
    let words = prop::sample::select(vec![
        "a", "=", "==", "!=", "!", "(", ")", ",", " in ", " notin ", ">", "<", "1", "\\", "/", " ", "é",
        "\0", "&", "*", "- ", ": ", "{", "}", "[", "]", "\n", "\"", "'", "|", "#", "<<", "---\n", "\t", "0x",
        "~", "%",
    ]);
    each(6000, prop::collection::vec(words, 0..14), |words| {
        let text = words.concat();
        let _ = label_selector::parse(&text);
        let _ = field_selector::parse(&text);
        let _ = ContinueToken::decode(&text);
        let _ = parse_json(text.as_bytes(), None);
        let _ = parse_yaml(text.as_bytes(), None);
        for kind in [PatchType::Json, PatchType::Merge, PatchType::Strategic] {
            let _ = patch(kind, text.as_bytes(), &json!({"data": {"a": "b"}}), config_map());
        }
        Ok(())
    });
}

fn config_map() -> Target<'static> {
    static KIND: std::sync::LazyLock<GroupVersionKind> =
        std::sync::LazyLock::new(|| GroupVersionKind::new("", "v1", "ConfigMap"));
    Target {
        kind: &KIND,
        schema: kubeschema::schema_for("", "v1", "ConfigMap"),
        validation: FieldValidation::Ignore,
    }
}

/// Returns a decoding target without a schema.
fn free() -> Target<'static> {
    Target {
        schema: None,
        ..config_map()
    }
}

/// JSON without `null`, which a merge patch can't set.
fn document() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        any::<bool>().prop_map(Value::from),
        (-9_i64..9).prop_map(Value::from),
        "[a-c~/ ]{0,3}".prop_map(Value::from),
    ];
    let value = leaf.prop_recursive(3, 24, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::btree_map("[a-c~/]{1,2}", inner, 0..4)
                .prop_map(|map| Value::Object(map.into_iter().collect())),
        ]
    });
    prop::collection::btree_map("[a-d]", value, 0..4)
        .prop_map(|map| Value::Object(map.into_iter().collect::<Map>()))
}

fn patched(kind: PatchType, change: &Value, from: &Value) -> Result<Value, TestCaseError> {
    let done = patch(kind, change.to_string().as_bytes(), from, free());
    let done = done.map_err(|error| TestCaseError::fail(format!("{change} on {from}: {error}")))?;
    Ok(done.value)
}

#[test]
fn the_json_patch_between_two_documents_makes_one_the_other() {
    each(1500, (document(), document()), |(from, to)| {
        let change = json!(json_patch::diff(&from.clone().into(), &to.clone().into()));
        prop_assert_eq!(patched(PatchType::Json, &change, &from)?, to);
        Ok(())
    });
}

/// A direct transcription of the algorithm in RFC 7386.
fn merged(target: &Value, change: &Value) -> Value {
    let Value::Object(change) = change else {
        return change.clone();
    };
    let mut result = target.as_object().cloned().unwrap_or_default();
    for (name, value) in change {
        if value.is_null() {
            result.remove(name);
        } else {
            let before = result.get(name).cloned().unwrap_or_default();
            result.insert(name.clone(), merged(&before, value));
        }
    }
    Value::Object(result)
}

#[test]
fn a_merge_patch_does_what_its_standard_says() {
    // Set some values of the patch to null, which deletes them.
    let change = (document(), any::<u8>()).prop_map(|(mut change, nulls)| {
        let fields = change.as_object_mut().expect("an object");
        for (i, value) in fields.values_mut().enumerate() {
            if nulls >> (i % 8) & 1 == 1 {
                *value = Value::Null;
            }
        }
        change
    });
    each(1500, (document(), change), |(from, change)| {
        prop_assert_eq!(patched(PatchType::Merge, &change, &from)?, merged(&from, &change));
        Ok(())
    });
}

#[test]
fn json_is_yaml_and_both_read_the_same() {
    each(1500, document(), |document| {
        let text = document.to_string();
        let json = parse_json(text.as_bytes(), None).map(|parsed| parsed.value);
        let yaml = parse_yaml(text.as_bytes(), None).map(|parsed| parsed.value);
        prop_assert_eq!(json.ok(), Some(document.clone()));
        prop_assert_eq!(yaml.ok(), Some(document));
        Ok(())
    });
}

/// Containers are identified by name: a strategic patch changes those that it names, adds new ones, and
/// leaves the rest.
#[test]
fn a_strategic_patch_merges_containers_by_name() {
    let containers = || prop::collection::btree_map("[a-e]", "[x-z]", 0..5);
    let kind = GroupVersionKind::new("", "v1", "Pod");
    let pod = |containers: &BTreeMap<String, String>| {
        let list: Vec<Value> = containers
            .iter()
            .map(|(name, image)| json!({"name": name, "image": image}))
            .collect();
        json!({"apiVersion": "v1", "kind": "Pod", "spec": {"containers": list}})
    };
    each(800, (containers(), containers()), |(before, change)| {
        let target = Target {
            kind: &kind,
            schema: kubeschema::schema_for("", "v1", "Pod"),
            validation: FieldValidation::Strict,
        };
        let from = pod(&before);
        let change_text = pod(&change).to_string();
        let done = patch(PatchType::Strategic, change_text.as_bytes(), &from, target);
        let done = done
            .map_err(|error| TestCaseError::fail(error.to_string()))?
            .value;
        let found: BTreeMap<String, String> = done["spec"]["containers"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|container| {
                let text = |field: &str| container[field].as_str().unwrap_or_default().to_owned();
                (text("name"), text("image"))
            })
            .collect();
        let wanted: BTreeMap<String, String> = before.into_iter().chain(change).collect();
        prop_assert_eq!(found, wanted);
        Ok(())
    });
}
