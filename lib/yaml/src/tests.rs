use crate::{Document, Error, from_slice, from_slice_strict, object_from_slice, to_string};
use proptest::prelude::*;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct Sample {
    name: String,
    enabled: bool,
    mode: u16,
    labels: BTreeMap<String, String>,
    items: Vec<Sample>,
}

fn tree(text: impl AsRef<[u8]>) -> Result<Value, Error> {
    Document::parse(text.as_ref())?.root.to_json()
}

fn refusal(text: &str) -> String {
    tree(text).map(drop).expect_err("refused").to_string()
}

fn printed(errors: &[Error]) -> Vec<String> {
    errors.iter().map(Error::to_string).collect()
}

#[test]
fn scalars_have_the_types_of_yaml_1_1() {
    for (text, value) in [
        (
            "[yes, 'yes', Off, n, yEs, on off, ~]",
            json!([true, "yes", false, false, "yEs", "on off", null]),
        ),
        (
            "[0644, 08, 0x1f, -0b11, 0o17, 1_000, +3]",
            json!([420, 8, 31, -3, 15, 1000, 3]),
        ),
        (
            "[1.5, .5, 8e+09, 1e18]",
            json!([1.5, 0.5, 8_000_000_000_u64, 10_u64.pow(18)]),
        ),
        (
            "[1.2.3, 2001-01-01, 1:30, 0x, -inf, 1e999]",
            json!(["1.2.3", "2001-01-01", "1:30", "0x", "-inf", "1e999"]),
        ),
        (
            "[!!str 5, !!int '5', !own 5, !!binary aGk=]",
            json!(["5", 5, "5", "hi"]),
        ),
        (
            "{n: a, 0x10: b, '<<': <<}",
            json!({"false": "a", "16": "b", "<<": "<<"}),
        ),
        ("", Value::Null),
    ] {
        assert_eq!(tree(text), Ok(value), "{text}");
    }
}

#[test]
fn a_merge_overrides_earlier_keys_and_yields_to_later_ones() {
    let text =
        "p: &p {a: 1, &k b: 2}\nq: &q {a: 3, c: 3}\nlater: {<<: [*p, *q], *k : 9}\nearlier: {b: 9, <<: *p}\n";
    for value in [tree(text).unwrap(), from_slice_strict(text.as_bytes()).unwrap()] {
        assert_eq!(value["later"], json!({"a": 1, "b": 9, "c": 3}));
        assert_eq!(value["earlier"], json!({"a": 1, "b": 2}));
    }
}

#[test]
fn files_are_read_as_editors_and_tools_save_them() {
    let wide = |unit: fn(u16) -> [u8; 2]| {
        "\u{feff}a: ü\r\n"
            .encode_utf16()
            .flat_map(unit)
            .collect::<Vec<_>>()
    };
    let texts = [
        "\u{feff}a: ü",
        "a: ü\n---",
        "# one\n---\na: ü\n---\n# two\n---\n",
        "%YAML 1.1\n---\na: ü\n...\n",
        "a:\tü\t# one\n",
        "{\n\t\"a\":\"\\u00fc\"\n}\n",
    ];
    for bytes in texts
        .map(Vec::from)
        .into_iter()
        .chain([wide(u16::to_le_bytes), wide(u16::to_be_bytes)])
    {
        assert_eq!(from_slice_strict(&bytes), Ok(json!({"a": "ü"})), "{bytes:?}");
    }
    assert!(tree(b"\xff\xfea\0b").is_err());
}

#[test]
fn what_has_no_effect_is_tolerated_listed_or_rejected() {
    let text = b"name: a\nname: b\nitems: [{nmae: c}]\n---\nname: d\n";
    assert_eq!(from_slice::<Sample>(text).unwrap().name, "b");
    let ignored = object_from_slice::<Sample>(text).unwrap().ignored;
    assert_eq!(
        printed(&ignored),
        [
            "line 3: items[0].nmae: unknown field",
            "line 2: key \"name\" already set in map",
            "line 5: text after the first document"
        ]
    );
    assert_eq!(from_slice_strict::<Sample>(text).unwrap_err(), ignored[1]);
    assert!(from_slice_strict::<Sample>(b"  name: a\nenabled: true\n").is_err());
    let numbers = Document::parse(b"1: x\n1:\n  c: 1\n").unwrap();
    assert_eq!(
        printed(&numbers.repeated_keys),
        ["line 3: key 1 already set in map"]
    );
}

#[test]
fn the_field_decides_what_a_plain_scalar_means() {
    let sample: Sample =
        from_slice(b"{enabled: on, mode: 0644, labels: {on: a, y: }, items: [{mode: ~}]}").unwrap();
    assert_eq!((sample.enabled, sample.mode), (true, 420));
    assert_eq!(json!(sample.labels), json!({"on": "a", "y": ""}));
    assert_eq!(sample.items, [Sample::default()]);
    for (word, is_string, argument) in [
        ("no", true, "no"),
        ("0123", true, "0123"),
        ("1_000", true, "1_000"),
        ("True", false, "true"),
        ("0x10", false, "16"),
        ("1e3", false, "1000.0"),
        ("123456789012345678901234", false, "123456789012345678901234"),
    ] {
        let text = word.as_bytes();
        assert_eq!(from_slice::<String>(text).unwrap(), word);
        let exact = object_from_slice::<String>(text).ok().map(|object| object.value);
        assert_eq!(exact.as_deref(), is_string.then_some(word));
        let root = Document::parse(text).unwrap().root;
        assert_eq!(root.as_scalar().unwrap().to_argument(), argument);
    }
}

#[test]
fn a_wrong_type_is_reported_with_line_and_key_but_without_the_value() {
    for (entry, message) in [
        ("items: secret", "items: expected a list, found a string"),
        ("items: [[secret]]", "items[0]: expected a map, found a list"),
        (
            "labels: {a: [secret]}",
            "labels.a: expected a string, found a list",
        ),
        ("enabled: secret", "enabled: expected a boolean, found a string"),
        (
            "mode: secret",
            "mode: expected a non-negative integer, found a string",
        ),
        (
            "mode: 70000",
            "mode: expected a non-negative integer, found a value that doesn't fit",
        ),
    ] {
        let error = from_slice::<Sample>(format!("items:\n- name: a\n  {entry}\n").as_bytes()).unwrap_err();
        assert_eq!(error.to_string(), format!("line 3: items[0].{message}"));
    }
}

#[test]
fn malformed_documents_are_rejected_with_their_line() {
    for value in [
        "[b", "*nowhere", "&a [*a]", "{<<: 1}", "{[a]: 1}", "{~: 1}", ".inf", "!!int a",
    ] {
        let error = refusal(&format!("a: 1\nb: {value}"));
        assert!(error.starts_with("line 2: "), "{value}: {error}");
    }
}

#[test]
fn aliases_may_repeat_three_mebibytes() {
    let long = "x".repeat(1 << 16);
    for anchored in [long.clone(), format!("[{long}]"), format!("{{? {long} : ''}}")] {
        let text = |aliases| format!("- &a {anchored}\n{}", "- *a\n".repeat(aliases));
        assert!(tree(text(48)).is_ok());
        assert!(refusal(&text(49)).contains("excessive aliasing"));
    }
}

#[test]
fn nested_aliases_and_merges_are_limited() {
    let levels = (0..9).map(|level| format!("- &a{} [{}]\n", level + 1, format!("*a{level},").repeat(10)));
    assert!(refusal(&format!("- &a0 []\n{}", levels.collect::<String>())).contains("excessive aliasing"));
    let keys: String = (0..1100).map(|key| format!("k{key}: 1,")).collect();
    let merges = format!("{}{{{keys}}}{}", "{<<: ".repeat(100), "}".repeat(100));
    assert!(refusal(&merges).contains("excessive aliasing"));
}

#[test]
fn depth_is_limited_with_aliases_expanded() {
    let nested = |depth, inner| format!("{}{inner}{}", "[".repeat(depth), "]".repeat(depth));
    assert!(tree(nested(128, "")).is_ok());
    assert!(refusal(&nested(129, "")).contains("max depth"));
    let text = |depth| format!("- &a {}\n- {}", nested(100, ""), nested(depth, "*a"));
    assert!(tree(text(27)).is_ok());
    assert!(refusal(&text(28)).contains("max depth"));
}

#[test]
fn long_strings_are_written_on_one_line() {
    let long = "word ".repeat(500) + "end";
    assert_eq!(to_string(&json!({"a": long})).unwrap(), format!("a: {long}\n"));
}

#[test]
fn a_leading_tab_is_written_in_quotes() {
    assert_eq!(to_string(&json!({"a": "\tb\n"})).unwrap(), "a: \"\\tb\\n\"\n");
}

#[test]
fn spellings_that_only_upstream_allows_are_read() {
    for (text, value) in [
        ("[-, cat, -]", json!(["-", "cat", "-"])),
        ("\"a\"# comment", json!("a")),
        ("[a,# one\n b]# two", json!(["a", "b"])),
        ("|# comment\n a\n", json!("a\n")),
        ("\n  a: 'b\nc\n\td'", json!({"a": "b c d"})),
        ("[\n\ta,\n\t\"b\"\n\t]", json!(["a", "b"])),
    ] {
        assert_eq!(tree(format!("ü: {text}")), Ok(json!({"ü": value})), "{text}");
    }
    assert!(refusal("a:\n  b:\n\tc: 1").contains("tab"));
    assert!(refusal(&format!("[{}]", "-,".repeat(257))).contains("'-'"));
}

#[test]
fn a_colon_ends_an_alias_that_is_a_key() {
    for (text, value) in [
        ("b: {*a: v}", json!({"k": "v"})),
        ("b: {*a:v}", json!({"k": "v"})),
        ("b: {*a:, c: d}", json!({"k": null, "c": "d"})),
        ("b:\n  *a: v", json!({"k": "v"})),
        ("b:\n  c: d\n  *a:\n  - v\n", json!({"c": "d", "k": ["v"]})),
    ] {
        assert_eq!(
            tree(format!("a: &a k\n{text}")),
            Ok(json!({"a": "k", "b": value})),
            "{text}"
        );
    }
    assert!(refusal("{*nowhere: v}").contains("unknown anchor"));
    assert!(tree("a: &a k\n*a:v\n").is_err());
}

fn strings() -> impl Strategy<Value = String> {
    prop_oneof![
        "y|N|no|On|off|~|null|<<|=|---|\\.\\.\\.|\\.inf|k{1100}",
        "[-+._018exXob:]{0,5}",
        "[a \n\t#:-]{0,6}",
        "[ -~\n\r\0\u{85}\u{a0}\u{2028}\u{feff}ü😀]{0,6}",
    ]
}

fn trees() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        6 => strings().prop_map(Value::from),
        1 => any::<Option<i64>>().prop_map(Value::from),
        1 => prop::sample::select(vec![json!(true), json!(0.1), json!(1e-7), json!(1e30), json!(u64::MAX)]),
    ];
    leaf.prop_recursive(6, 24, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::vec((strings(), inner), 0..3)
                .prop_map(|members| members.into_iter().collect::<Value>()),
        ]
    })
}

proptest! {
    #[test]
    fn what_is_written_reads_back_the_same(value in trees()) {
        let value = json!({"a": value});
        let text = to_string(&value).unwrap();
        prop_assert_eq!(tree(&text), Ok(value), "{}", text);
    }
}
