//! Validates literals at compile time. Follows `cel/validator.go` of `cel-go`.

use crate::ast::{Call, Kind, Literal, Node};
use crate::error::Issue;
use crate::pattern::Pattern;
use crate::time::Time;
use crate::types::Type;

/// The maximum number of regexes that are precompiled for one CEL expression. Each takes about 1 MiB at most.
/// Further regexes are compiled when they are evaluated.
const KEPT_PATTERNS: usize = 16;

/// Validates the literals below `node`. `in_format` is true inside a call of `format`, whose list may mix
/// types. `patterns` counts the compiled regular expressions.
pub(super) fn check(node: &mut Node, in_format: bool, patterns: &mut usize, issues: &mut Vec<Issue>) {
    let mut within = in_format;
    match &mut node.kind {
        Kind::Call(call) => {
            within |= call.function == "format";
            argument(call, issues);
            *patterns += usize::from(call.regex.is_some());
            if *patterns > KEPT_PATTERNS {
                call.regex = None;
            }
        }
        Kind::List(items) if !in_format => {
            uniform(items.iter().map(|item| (&item.value, item.optional)), issues);
        }
        Kind::Map(entries) if !in_format => {
            uniform(entries.iter().map(|entry| (&entry.key, false)), issues);
            uniform(entries.iter().map(|entry| (&entry.value, entry.optional)), issues);
        }
        _ => {}
    }
    for part in node.kind.parts_mut() {
        check(part, within, patterns, issues);
    }
}

/// Checks that all elements of a literal have the same type, where their types are known.
/// Elements flagged as optional are unwrapped first.
fn uniform<'n>(nodes: impl Iterator<Item = (&'n Node, bool)>, issues: &mut Vec<Issue>) {
    let mut first: Option<&Type> = None;
    for (node, optional) in nodes {
        let found = match &node.ty {
            Type::Optional(of) if optional => of,
            ty => ty,
        };
        match first {
            None => first = Some(found),
            Some(expected) if !alike(expected, found) => {
                let message = format!("expected type '{expected}' but found '{found}'");
                issues.push(Issue { at: node.at, message });
                return;
            }
            Some(_) => {}
        }
    }
}

fn alike(a: &Type, b: &Type) -> bool {
    match (a, b) {
        (Type::Dyn, _) | (_, Type::Dyn) => true,
        (Type::List(a), Type::List(b)) | (Type::Optional(a), Type::Optional(b)) => alike(a, b),
        (Type::Map(a), Type::Map(b)) => alike(&a.0, &b.0) && alike(&a.1, &b.1),
        (a, b) => a == b,
    }
}

/// Reports invalid duration, timestamp and regex literals, and precompiles valid regexes.
fn argument(call: &mut Call, issues: &mut Vec<Issue>) {
    let pattern = matches!(call.function.as_str(), "matches" | "find" | "findAll");
    let arg = match (pattern, call.target.is_some()) {
        (true, false) => call.args.get(1),
        _ => call.args.first(),
    };
    let Some(Node {
        at,
        kind: Kind::Literal(Literal::String(text)),
        ..
    }) = arg
    else {
        return;
    };
    let fine = match call.function.as_str() {
        "duration" => duration::parse(text).is_ok(),
        "timestamp" => Time::parse(text).is_some_and(Time::is_in_range),
        _ if pattern => {
            call.regex = Pattern::stored(text).ok();
            call.regex.is_some()
        }
        _ => true,
    };
    if !fine {
        let message = format!("invalid {} argument", call.function);
        issues.push(Issue { at: *at, message });
    }
}
