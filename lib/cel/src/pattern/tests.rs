//! The expected values are those of Go 1.26.

use super::{OutOfSteps, Pattern, Steps};

fn matches<'t>(pattern: &str, text: &'t str) -> Vec<&'t str> {
    let compiled = Pattern::new(pattern).expect(pattern);
    let mut steps = Steps::FULL;
    let all = compiled.find_all(text, usize::MAX, &mut steps).unwrap();
    assert_eq!(
        compiled.is_match(text, &mut steps),
        Ok(!all.is_empty()),
        "{pattern}"
    );
    all
}

#[test]
fn patterns_mean_what_they_mean_in_go() {
    let cases: &[(&str, &str, &[&str])] = &[
        (r"[\w-.]+", "a-b.c ä", &["a-b.c"]),
        (r"\d+\s\w", "١ a 1\u{a0}a 1\x0ba 2 b", &["2 b"]),
        (r"^{{.*}}$", "{{a}}", &["{{a}}"]),
        (r"\${[a-z]+}", "${a}", &["${a}"]),
        (r"[^[\]]+", "a[b]", &["a", "b"]),
        (r"[]a-]+", "]-b", &["]-"]),
        (r"[a&&b]+|[+--]", "a&,", &["a&", ","]),
        (r"\<a\>\_", "<a>_", &["<a>_"]),
        (r"\Qa.b\E+", "a.bb axb", &["a.bb"]),
        (r"[^\000-\037]\x41\x{e4}", "\tAä aAä", &["aAä"]),
        (r"a{,2}|b{01}", "aa{,2}b{01}", &["a{,2}", "b{01}"]),
        (r"^[\p{L}\p{Z}\p{N}_.:/=+\-@]{1,256}$", "größe 1", &["größe 1"]),
        (r"\p{Greek}\P{^Lu}\pN\p{Zl}", "αA1\u{2028}", &["αA1\u{2028}"]),
        (r"[[:^alpha:][:upper:]]+", "aB1c", &["B1"]),
        (r"(?i)k\W", "\u{212a}- Kſ", &["\u{212a}-"]),
        (r"(a(?i)b|c)d", "aBd Cd CD", &["aBd", "Cd"]),
        (r"(?m)^.$", "a\nb", &["a", "b"]),
        (r"a$", "a\n", &[]),
        (r"(?s:.).", "\n\na", &["\na"]),
        (r"\b.", "äb", &["b"]),
        (r"a*", "baac", &["", "aa", ""]),
        (r"a|ab", "ab", &["a"]),
        (r"a{2,3}?|(?U)b+", "aaabb", &["aa", "b", "b"]),
        (r"(|a)*", "a", &["", ""]),
        (r"(?P<n>a)(?<n>b){0}[\x{D800}-\x{DFFF}]?", "ab", &["a"]),
    ];
    for (pattern, text, expected) in cases {
        assert_eq!(matches(pattern, text), *expected, "{pattern}");
    }
}

#[test]
fn invalid_patterns_get_the_errors_of_go() {
    for (pattern, expected) in [
        ("^(?!a)", "invalid or unsupported Perl syntax: `(?!`"),
        ("(?x)a", "invalid or unsupported Perl syntax: `(?x`"),
        ("(?i-)", "invalid or unsupported Perl syntax: `(?i-)`"),
        ("(?<=a>)", "invalid named capture: `(?<=a>`"),
        ("a{1,2000}", "invalid repeat count: `{1,2000}`"),
        ("a{2,1}", "invalid repeat count: `{2,1}`"),
        ("(a{100}){11}", "invalid repeat count: `{11}`"),
        ("a*+", "invalid nested repetition operator: `*+`"),
        ("(|*)", "missing argument to repetition operator: `*`"),
        (r"\u0041", r"invalid escape sequence: `\u`"),
        (r"(a)\1", r"invalid escape sequence: `\1`"),
        (r"[a-\d]", r"invalid escape sequence: `\d`"),
        ("[z-a]", "invalid character class range: `z-a`"),
        ("[[:x:]]", "invalid character class range: `[:x:]`"),
        (r"\p{Grek}", r"invalid character class range: `\p{Grek}`"),
        ("a[]", "missing closing ]: `[]`"),
        ("(a", "missing closing ): `(a`"),
        ("a)", "unexpected ): `a)`"),
        ("a\\", "trailing backslash at end of expression: ``"),
    ] {
        let error = Pattern::new(pattern).expect_err(pattern);
        assert_eq!(error.to_string(), format!("error parsing regexp: {expected}"));
    }
}

#[test]
fn a_stored_pattern_that_go_rejects_keeps_working() {
    let pattern = Pattern::stored(r"^\u0041$").unwrap();
    let mut steps = Steps::FULL;
    assert_eq!(pattern.is_match("A", &mut steps), Ok(true));
    assert_eq!(pattern.is_match("B", &mut steps), Ok(false));
}

#[test]
fn memory_and_time_are_limited() {
    let nested = format!("{}a{}", "(".repeat(5000), ")".repeat(5000));
    for (pattern, expected) in [
        ("a{1000}".repeat(101), "too large"),
        (r"\pL".repeat(1000), "too large"),
        ("(?:".repeat(1_000_000), "too large"),
        (nested, "nests too deeply"),
    ] {
        assert!(Pattern::new(&pattern).unwrap_err().to_string().contains(expected));
    }
    assert!(Pattern::new(r"\pL{1000}").unwrap().size() < 2000);
    let slow = Pattern::new("a{1000}b").unwrap();
    assert_eq!(
        slow.is_match(&"a".repeat(1000), &mut Steps(100_000)),
        Err(OutOfSteps)
    );
}
