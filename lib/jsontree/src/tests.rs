//! `serde_json`'s tree gives the expected values.

use crate::value::document;
use crate::value::scan::{self, MAX_DEPTH};
use crate::{Outline, RESERVED_KEY, Skeleton, Value, json, parse, parse_after, parse_guided, parse_lazily};
use proptest::prelude::*;
use serde_json::Value as Plain;

const TEXT: &str =
    r#"{"a":[{"b":{"d":"\u00e9\"é","c":1},"e":-1.5e3},{"b":null},[],0],"a longer name":true,"f":{},"g":10}"#;

fn written(value: &Value) -> String {
    let mut text = String::new();
    value.write(&mut text);
    text
}

fn unguided(text: &[u8]) -> Option<Value> {
    parse_guided(str::from_utf8(text).ok()?, (), |(), _| Some(()))
}

#[test]
fn a_float_keeps_all_its_digits() {
    for number in (1..1000)
        .map(|number| f64::from(number).sqrt())
        .chain([9.204_938_554_384_977])
    {
        let text = format!("[{number:?}]");
        let bytes = text.as_bytes();
        for value in [parse(bytes).ok(), parse_lazily(bytes).ok(), unguided(bytes)] {
            assert_eq!(value.unwrap()[0].as_f64(), Some(number));
        }
    }
}

fn name() -> impl Strategy<Value = String> {
    prop_oneof![4 => "[a-h]{0,2}", 1 => "[a\"\\\\\n\u{1}é !#]{0,12}"]
}

fn plain() -> impl Strategy<Value = Plain> {
    let scalar = prop_oneof![
        Just(Plain::Null),
        any::<bool>().prop_map(Plain::from),
        any::<i64>().prop_map(Plain::from),
        any::<u64>().prop_map(Plain::from),
        (-40..40).prop_map(|number| Plain::from(f64::from(number) / 4.0)),
        name().prop_map(Plain::from),
    ];
    scalar.prop_recursive(4, 200, 8, |inner| {
        let members = |count| {
            prop::collection::vec((name(), inner.clone()), count)
                .prop_map(|members| members.into_iter().collect::<Plain>())
        };
        prop_oneof![
            4 => prop::collection::vec(inner.clone(), 0..4).prop_map(Plain::from),
            8 => members(0..5),
            1 => members(60..90),
        ]
    })
}

/// Follows `steps`, each of which picks a member or an item by its position, and returns the
/// pointer of where they end.
fn pointer(mut value: &Plain, steps: &[usize]) -> String {
    let mut pointer = String::new();
    for step in steps {
        let (name, below) = match value {
            Plain::Object(map) if !map.is_empty() => {
                let (name, below) = map.iter().nth(step % map.len()).unwrap();
                (name.clone(), below)
            }
            Plain::Array(items) if !items.is_empty() => {
                ((step % items.len()).to_string(), &items[step % items.len()])
            }
            _ => break,
        };
        (pointer, value) = (format!("{pointer}/{name}"), below);
    }
    pointer
}

/// Compares the trees, and the size and the position of every part.
fn assert_alike(a: &Value, b: &Value) {
    assert_eq!((a, a.size()), (b, b.size()));
    match (a, b) {
        (Value::Object(a), Value::Object(b)) => {
            assert_eq!(a.span(), b.span());
            a.values().zip(b.values()).for_each(|(a, b)| assert_alike(a, b));
        }
        (Value::Array(a), Value::Array(b)) => a.iter().zip(b).for_each(|(a, b)| assert_alike(a, b)),
        _ => {}
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn an_outline_gives_the_tree_that_a_scan_gives(
        (before, within, after) in (plain(), plain(), plain()),
        padding in prop::sample::select(vec![0_usize, 300, 70_000]),
        depth in 0..30_usize,
    ) {
        let deep = (0..depth).fold(json!("x".repeat(padding)), |inner, _| json!({"a": inner}));
        let mut text = json!({"a": before, "b": {"c": within, "d": deep}, "e": after}).to_string();
        let root = parse_lazily(text.as_bytes()).unwrap();
        let (at, member) = (root["b"].as_object().unwrap().span().unwrap().start + 1, r#""z":"1","#);
        let outline = Outline::with_member(&root, at..at + member.len()).unwrap();
        text.insert_str(at, member);
        assert_alike(&outline.parse(text.clone()), &parse_lazily(text.as_bytes()).unwrap());
        for previous in [outline.parse(text.clone()), root] {
            for next in [text.replacen(member, "", 1), format!(r#"[{{"y":1}},{text},{{"z":{text}}}]"#)] {
                let next = next.as_bytes();
                assert_alike(&parse_after(next, &previous).unwrap(), &parse_lazily(next).unwrap());
                prop_assert!(parse_after(&next[..next.len() - 1], &previous).is_err());
            }
        }
    }

    #[test]
    fn edits_give_what_they_give_in_a_plain_tree_and_leave_other_copies_alone(
        mut expected in plain(),
        edits in prop::collection::vec((prop::collection::vec(any::<usize>(), 0..4), name(), any::<Option<i64>>()), 0..8),
    ) {
        let text = expected.to_string();
        let mut value = document::root(&text, &Value::Null).unwrap();
        let mut copies = Vec::new();
        for (steps, name, change) in edits {
            // Without a copy, the edit changes the tree in place.
            if steps.len() % 2 == 1 {
                copies.push((value.clone(), expected.to_string()));
            }
            let at = pointer(&expected, &steps);
            match (value.pointer_mut(&at).unwrap(), expected.pointer_mut(&at).unwrap(), change) {
                (Value::Object(own), Plain::Object(plain), Some(number)) => {
                    let replaced = own.insert(name.clone(), number.into());
                    prop_assert_eq!(replaced.map(Plain::from), plain.insert(name, number.into()));
                }
                (Value::Object(own), Plain::Object(plain), None) => {
                    prop_assert_eq!(own.remove(&name).map(Plain::from), plain.remove(&name));
                }
                (own, plain, _) => (*own, *plain) = (name.clone().into(), name.into()),
            }
        }
        copies.push((value, expected.to_string()));
        for (value, text) in copies {
            let built = parse(text.as_bytes()).unwrap();
            prop_assert_eq!(&unguided(text.as_bytes()).unwrap(), &built);
            prop_assert_eq!(value.size(), built.size());
            prop_assert_eq!(value.size().bytes, text.len());
            prop_assert_eq!(&written(&value), &text);
            prop_assert_eq!(&value.to_string(), &text);
            prop_assert_eq!(&serde_json::to_string(&value).unwrap(), &text);
            prop_assert_eq!(value, built);
        }
    }
}

#[test]
fn the_scanner_and_the_parser_agree_on_every_change_of_one_byte() {
    for at in 0..TEXT.len() {
        assert!(parse_lazily(&TEXT.as_bytes()[..at]).is_err());
        assert!(unguided(&TEXT.as_bytes()[..at]).is_none());
        for byte in 0..=u8::MAX {
            let mut text = TEXT.as_bytes().to_vec();
            text[at] = byte;
            let shown = String::from_utf8_lossy(&text);
            let parsed = parse(&text).ok();
            assert_eq!(parse_lazily(&text).ok(), parsed, "{shown}");
            let guided = unguided(&text);
            assert!(guided.is_none() || guided == parsed, "{shown}");
            // A comparison alone may not parse the text.
            let rewritten = parse_lazily(&text).ok().map(|value| value.to_string());
            assert_eq!(rewritten, parsed.as_ref().map(Value::to_string), "{shown}");
            if parsed.is_some() && !byte.is_ascii_whitespace() {
                assert!(document::root(&shown, &Value::Null).is_some(), "{shown}");
            }
        }
    }
    for text in [
        r#"["\ud800"]"#,
        "[1e999]",
        "[1,]",
        r#"{"a":1,}"#,
        "[01]",
        "[+1]",
        "{}{}",
        r#"["\é"]"#,
    ] {
        assert!(parse_lazily(text.as_bytes()).is_err(), "{text}");
        assert!(unguided(text.as_bytes()).is_none(), "{text}");
    }
}

#[test]
fn exactly_quotes_backslashes_and_control_characters_are_special() {
    for (filler, at, byte) in (0..=u8::MAX).flat_map(|byte| {
        let places = (0..11).flat_map(|at| [b' ', b'!', b'#', b']', 0xff].map(|filler| (filler, at)));
        places.map(move |(filler, at)| (filler, at, byte))
    }) {
        let mut bytes = [filler; 11];
        bytes[at] = byte;
        let is_special = byte < 0x20 || byte == b'"' || byte == b'\\';
        assert_eq!(scan::first_special(&bytes, 0), if is_special { at } else { 11 });
        for length in 0..=11 {
            assert_eq!(scan::is_plain(&bytes[..length]), !is_special || length <= at);
        }
    }
}

#[test]
fn an_edit_copies_only_its_path() {
    let old = parse_lazily(TEXT.as_bytes()).unwrap();
    let mut new = old.clone();
    assert!(new.get_mut("missing").is_none() && new.as_object_mut().unwrap().remove("missing").is_none());
    assert!(new.shares(&old));
    new["a"][0]["e"] = 2.into();
    assert!(new["a"][0]["b"].shares(&old["a"][0]["b"]) && new["a"][1].shares(&old["a"][1]));
    assert!(!new.shares(&old) && !new["a"][0].shares(&old["a"][0]));
    assert_eq!(written(&old), TEXT);
    assert_eq!(written(&new), TEXT.replace("-1.5e3", "2"));
    assert_eq!(new["a"][0]["b"].to_string(), r#"{"c":1,"d":"é\"é"}"#);
    let root = old.as_object().unwrap();
    assert_eq!(&TEXT[root.span_of("f").unwrap()], r#""f":{}"#);
    assert_eq!(
        &TEXT[old["a"][1].as_object().unwrap().span().unwrap()],
        r#"{"b":null}"#
    );
}

#[test]
fn the_last_of_repeated_members_counts() {
    let value = parse_lazily(br#"{"a":1,"a":{"c":2},"b":{"d":3}}"#).unwrap();
    assert_eq!(value, json!({"a": {"c": 2}, "b": {"d": 3}}));
}

#[test]
fn documents_are_read_up_to_the_depth_limit() {
    for (open, close) in [("[", "]"), (r#"{"a":"#, "}")] {
        let nested = |depth| format!("{}1{}", open.repeat(depth), close.repeat(depth));
        for read in [parse, parse_lazily] {
            for depth in 0..=MAX_DEPTH {
                let value = read(nested(depth).as_bytes()).unwrap();
                assert_eq!((value.size().depth, value.to_string()), (depth, nested(depth)));
            }
            for depth in [MAX_DEPTH + 1, 100_000] {
                assert!(read(nested(depth).as_bytes()).is_err());
            }
        }
    }
}

#[test]
fn no_key_has_a_special_meaning() {
    let value = json!([{RESERVED_KEY: "[1]"}, null, true, -1, u64::MAX, f64::MAX, "\n"]);
    let deep = (0..130).fold(value.clone(), |inner, _| json!([inner]));
    for read in [parse, parse_lazily] {
        for value in [&value, &deep] {
            assert_eq!(&read(value.to_string().as_bytes()).unwrap(), value);
        }
    }
}

#[test]
fn a_size_follows_edits_at_any_depth_and_leaves_copies_alone() {
    let mut value = crate::json!({"a": [{"b": {"c": 1, "d": [1, 2, 3, 4, 5, 6, 7, 8]}}]});
    let before = value.size();
    let copy = value.clone();
    for text in ["longer", "much longer"] {
        value["a"][0]["b"]["c"] = text.into();
        assert_eq!(value.size().bytes, value.to_string().len());
    }
    assert_eq!(copy.size(), before);
}

#[test]
fn every_character_is_escaped_as_serde_json_does() {
    for character in (0..=u8::MAX).map(char::from) {
        let text = format!("{character}é and some more{character}{character}");
        let expected = serde_json::to_string(&text).unwrap();
        let value = Value::from(text);
        assert_eq!(value.size().bytes, expected.len());
        assert_eq!(written(&value), expected);
    }
}

#[test]
fn a_comparison_with_an_equal_tree_parses_nothing() {
    let built = parse(TEXT.as_bytes()).unwrap();
    let [stored, again] = [(); 2].map(|()| parse_lazily(built.to_string().as_bytes()).unwrap());
    assert_eq!([&built, &stored, &stored], [&stored, &built, &again]);
    assert!(stored.as_object().unwrap().unparsed_text().is_some());
}

#[test]
fn a_text_equals_only_its_own_tree() {
    let values = r#"1 10 1.0 null true "1" "" "\\n" "\n" "a\",\"b" ["a","b"] ["a\",\"b"] [] [1] [1,1] [11]
        [[1],1] [[1,1]] {} {"a":1} {"b":1} {"a":1,"b":1} {"a":1,"a":2} {"a":{}}"#;
    let texts: Vec<_> = values
        .split_whitespace()
        .map(|value| format!(r#"{{"a":{value}}}"#))
        .collect();
    for a in &texts {
        for b in &texts {
            for read in [parse, parse_lazily] {
                let is_equal = read(a.as_bytes()).unwrap() == parse_lazily(b.as_bytes()).unwrap();
                assert_eq!(is_equal, a == b, "{a} {b}");
            }
        }
    }
}

#[test]
fn a_known_object_counts_with_its_depth_and_all_its_bytes() {
    let text = format!("{}1{}", r#"{"a":"#.repeat(MAX_DEPTH), "}".repeat(MAX_DEPTH));
    let previous = parse_lazily(text.as_bytes()).unwrap();
    assert!(
        parse_after(text.as_bytes(), &previous)
            .unwrap()
            .has_text_of(&previous)
    );
    for broken in [format!("[{text}]"), text.replace('1', "x")] {
        assert!(parse_after(broken.as_bytes(), &previous).is_err());
    }
}

#[test]
fn members_are_found_however_they_were_added() {
    let mut value = parse_lazily(br#"{"":0,"m":0}"#).unwrap();
    let mut names = vec![String::new(), "m".to_owned()];
    for step in 0..60_usize {
        let name = ["z", "a", "é"][step % 3].repeat(step + 1);
        assert!(value.get(&name).is_none());
        if step.is_multiple_of(2) {
            value.as_object_mut().unwrap().insert(name.clone(), 0.into());
        } else {
            value[&name] = 0.into();
        }
        names.push(name);
        for name in &names {
            assert!(
                value.get(name).is_some() && value.get_mut(name).is_some(),
                "{name}"
            );
        }
    }
}

#[test]
fn a_guided_parse_gives_up_on_what_is_unusual() {
    let without = |banned: (usize, &str)| {
        parse_guided(TEXT, 0_usize, |level, name| {
            (level != banned.0 || name != Some(banned.1)).then_some(level + 1)
        })
    };
    assert_eq!(without((2, "c")), parse(TEXT.as_bytes()).ok());
    assert!(without((3, "c")).is_none());
    assert_eq!(
        unguided(br#"{"a": [1, "x"], "b": 2}"#),
        Some(json!({"a": [1, "x"], "b": 2}))
    );
    assert!(unguided(b"{}\n").is_some());
    let deep = "[".repeat(65) + &"]".repeat(65);
    for text in [r#"{"a":1,"b":1,"\u0061":1}"#, r#"{"a" :1}"#, deep.as_str()] {
        assert!(unguided(text.as_bytes()).is_none(), "{text}");
    }
}

#[test]
fn an_outlined_text_is_not_copied() {
    let root = parse_lazily(br#"{"b":2}"#).unwrap();
    let text = r#"{"a":1,"b":2}"#.to_owned();
    let address = text.as_ptr();
    let parsed = Outline::with_member(&root, 1..7).unwrap().parse(text);
    assert_eq!(parsed.as_object().unwrap().text().unwrap().as_ptr(), address);
}

#[test]
fn a_skeleton_is_what_its_text_parses_to() {
    fn nest(out: &mut Skeleton, levels: usize) {
        if levels > 1 {
            out.member(".", "", |_| {});
            out.member("f:", "\"é}", |out| nest(out, levels - 1));
        }
    }
    let nested = |levels: usize| Skeleton::build(|out| nest(out, levels));
    assert_eq!(written(&nested(2).unwrap()), r#"{".":{},"f:\"é}":{}}"#);
    for levels in [1, 2, 3, MAX_DEPTH] {
        let built = nested(levels).unwrap();
        assert_alike(&built, &parse_lazily(written(&built).as_bytes()).unwrap());
    }
    assert!(nested(MAX_DEPTH + 1).is_none());
}
