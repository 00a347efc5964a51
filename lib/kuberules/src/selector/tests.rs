use super::{Labels, Selector, parse, selects};
use crate::decode;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde_json::json;

fn labels() -> Labels {
    decode(json!({"app": "web", "tier": "front", "n": "5"}))
}

#[test]
fn text_selectors_match_as_upstream() {
    for (text, expected) in [
        ("", true),
        ("app=web", true),
        ("app==web,tier!=back", true),
        ("app=db", false),
        ("missing!=x", true),
        ("app in (web, db)", true),
        ("app notin (web)", false),
        ("app", true),
        ("!app", false),
        ("!missing", true),
        ("n>4,n<6", true),
        ("n>5", false),
        ("app>5", false),
        ("app in (web),in", false),
        ("app=", false),
    ] {
        assert_eq!(parse(text).unwrap().matches(&labels()), expected, "{text}");
    }
}

#[test]
fn parse_errors_read_as_upstream() {
    let message = |text: &str| parse(text).unwrap_err().to_string();
    for (text, expected) in [
        ("=x", "found '=', expected: !, identifier, or 'end of string'"),
        ("a,", "found '', expected: identifier after ','"),
        ("a=b c", "found 'c', expected: ',' or 'end of string'"),
    ] {
        assert_eq!(message(text), expected);
    }
    for (text, expected) in [
        ("! =x", "found '=', expected: identifier"),
        ("a b", "found 'b', expected: in, notin, =, ==, !=, gt, lt"),
        ("a in b", "found 'b' expected: '('"),
        ("a in (b", "found '', expected: ',' or ')'"),
        ("a=b/c", "values[0][a]: Invalid value: \"b/c\": a valid label"),
        ("a_/b/c=1", "key: Invalid value: \"a_/b/c\": a valid label key"),
        ("a>b", "values[0]: Invalid value: \"b\": for 'Gt', 'Lt' operators"),
    ] {
        let expected = format!("unable to parse requirement: {expected}");
        assert!(message(text).starts_with(&expected), "{}", message(text));
    }
}

#[test]
fn a_selector_prints_sorted_by_key_and_value() {
    let selector = parse("f>1, e notin (x), !d, c, b in (y, x), a==1").unwrap();
    assert_eq!(selector.to_string(), "a==1,b in (x,y),c,!d,e notin (x),f>1");
    let object = json!({"matchLabels": {"b": "1"}, "matchExpressions": [{"key": "a", "operator": "Exists"}]});
    assert_eq!(
        Selector::from_label_selector(&decode(object)).to_string(),
        "a,b=1"
    );
}

#[test]
fn an_object_selector_matches_the_same_whether_it_is_converted_or_not() {
    let expression = |key: &str, operator: &str, values: &[&str]| json!({"matchExpressions": [{"key": key, "operator": operator, "values": values}]});
    for (object, expected) in [
        (json!({}), true),
        (json!({"matchLabels": {"app": "web"}}), true),
        (json!({"matchLabels": {"app": "web", "tier": "back"}}), false),
        (expression("app", "In", &["web", "db", "cache"]), true),
        (expression("app", "In", &["db"]), false),
        (expression("missing", "In", &[""]), false),
        (expression("app", "NotIn", &["db"]), true),
        (expression("app", "NotIn", &["web"]), false),
        (expression("missing", "NotIn", &["db"]), true),
        (expression("app", "Exists", &[]), true),
        (expression("missing", "Exists", &[]), false),
        (expression("app", "DoesNotExist", &[]), false),
        (expression("missing", "DoesNotExist", &[]), true),
        // Only node selectors compare numbers.
        (expression("n", "Gt", &["1"]), false),
    ] {
        let selector: LabelSelector = decode(object.clone());
        assert_eq!(selects(&selector, Some(&labels())), expected, "{object}");
        let converted = Selector::from_label_selector(&selector);
        assert_eq!(converted.matches(&labels()), expected, "{object}");
    }
    assert!(selects(&LabelSelector::default(), None));
    assert!(!Selector::nothing().matches(&labels()) && !Selector::nothing().is_empty());
}
