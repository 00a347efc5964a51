//! The named character classes of Go's regular expressions.

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

/// Returns the characters from `first` to `last`. Surrogates aren't characters, and never occur in a text.
pub(super) fn range(first: u32, last: u32) -> ClassUnicode {
    let first = char::from_u32(first).unwrap_or('\u{e000}');
    let last = char::from_u32(last).unwrap_or('\u{d7ff}');
    ClassUnicode::new((first <= last).then(|| ClassUnicodeRange::new(first, last)))
}

/// Returns a class such as `[:alpha:]`, or one of `d`, `s` and `w`. All of them have only ASCII characters.
pub(super) fn ascii(name: &str) -> Option<ClassUnicode> {
    // Each pair of characters is a range.
    let pairs = match name {
        ":alnum" => "09AZaz",
        ":alpha" => "AZaz",
        ":ascii" => "\0\x7f",
        ":blank" => "\t\t  ",
        ":cntrl" => "\0\x1f\x7f\x7f",
        ":digit" | "d" => "09",
        ":graph" => "!~",
        ":lower" => "az",
        ":print" => " ~",
        ":punct" => "!/:@[`{~",
        ":space" => "\t\r  ",
        ":upper" => "AZ",
        ":word" | "w" => "09AZ__az",
        ":xdigit" => "09AFaf",
        "s" => "\t\n\x0c\r  ",
        _ => return None,
    };
    let pairs = pairs.as_bytes().chunks(2);
    Some(ClassUnicode::new(pairs.map(|pair| {
        ClassUnicodeRange::new(pair[0].into(), pair[1].into())
    })))
}

/// Returns the Unicode category or script for `\p{name}`. Case, `_`, `-` and spaces don't matter.
pub(super) fn unicode(name: &str) -> Option<ClassUnicode> {
    // Go doesn't know the four-letter codes of scripts, such as `Grek`.
    // These scripts have a name of that length.
    const SHORT_SCRIPTS: [&str; 9] = [
        "ahom", "cham", "kawi", "lisu", "miao", "modi", "newa", "thai", "toto",
    ];
    let name = name.replace(['_', '-', ' '], "").to_ascii_lowercase();
    if !name.bytes().all(|byte| byte.is_ascii_alphabetic()) || name.starts_with("is") {
        return None;
    }
    if matches!(&*name, "cs" | "surrogate") {
        return Some(ClassUnicode::empty());
    }
    let may_be_script = name.len() != 4 || SHORT_SCRIPTS.contains(&&*name);
    property("gc", &name).or_else(|| property("sc", &name).filter(|_| may_be_script))
}

fn property(property: &str, value: &str) -> Option<ClassUnicode> {
    let parsed = regex_syntax::parse(&format!(r"\p{{{property}={value}}}")).ok()?;
    match parsed.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        // A category with one character, such as `Zl`.
        HirKind::Literal(literal) => {
            let only = std::str::from_utf8(&literal.0).ok()?.chars().next()?;
            Some(range(only.into(), only.into()))
        }
        _ => None,
    }
}
