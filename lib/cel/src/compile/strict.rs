//! Finds what upstream rejects in a new expression, although this crate can evaluate it.

use crate::ast::{Call, Kind, Literal, Node};
use crate::env::Env;
use crate::error::Issue;
use crate::lexer::{Token, lex};
use crate::library::{check_format, is_printable};
use crate::pattern::Pattern;
use crate::program::{Program, Run};
use crate::types::Type;

pub(super) fn check(env: &Env, source: &str, root: &Node) -> Vec<Issue> {
    let lexemes = lex(source).into_iter().flatten();
    let quoted = lexemes.filter(|lexeme| matches!(lexeme.token, Token::Quoted(_)));
    let mut issues: Vec<_> = quoted
        .map(|lexeme| Issue::new(lexeme.at, "unsupported syntax: '`'"))
        .collect();
    visit(env, root, false, &mut issues);
    issues
}

/// `in_format` is true inside a call of `format`, whose list may mix types.
fn visit(env: &Env, node: &Node, mut in_format: bool, issues: &mut Vec<Issue>) {
    match &node.kind {
        Kind::Bind(bind) if bind.is_written && !env.bindings => issues.push(undeclared(node, "cel")),
        Kind::Call(call) => {
            in_format |= call.function == "format";
            issues.extend(for_call(env, node, call));
        }
        Kind::List(items) if !in_format => {
            issues.extend(mixed(items.iter().map(|item| (&item.value, item.optional))));
        }
        Kind::Map(entries) if !in_format => {
            issues.extend(mixed(entries.iter().map(|entry| (&entry.key, false))));
            issues.extend(mixed(entries.iter().map(|entry| (&entry.value, entry.optional))));
        }
        _ => {}
    }
    for part in node.kind.parts() {
        visit(env, part, in_format, issues);
    }
}

fn undeclared(node: &Node, name: &str) -> Issue {
    Issue::new(
        node.at,
        format!("undeclared reference to '{name}' (in container '')"),
    )
}

/// Finds an element of a literal whose type isn't that of the first. Even `dyn` doesn't go with another type.
fn mixed<'n>(elements: impl Iterator<Item = (&'n Node, bool)>) -> Option<Issue> {
    let mut types = elements.map(|(node, optional)| match &node.ty {
        Type::Optional(of) if optional => (node.at, &**of),
        ty => (node.at, ty),
    });
    let (_, expected) = types.next()?;
    let (at, found) = types.find(|(_, ty)| *ty != expected)?;
    Some(Issue::new(
        at,
        format!("expected type '{expected}' but found '{found}'"),
    ))
}

fn text(node: &Node) -> Option<&str> {
    match &node.kind {
        Kind::Literal(Literal::String(text)) => Some(text),
        _ => None,
    }
}

fn for_call(env: &Env, node: &Node, call: &Call) -> Option<Issue> {
    let message = match call.function.as_str() {
        "jsonpatch.escapeKey" if !env.mutations => return Some(undeclared(node, "jsonpatch")),
        "sign" if call.target.is_some() => {
            "found no matching overload for 'sign' applied to 'kubernetes.Quantity.()'".to_owned()
        }
        "matches" | "find" | "findAll" => {
            let pattern = call.args.get(usize::from(call.target.is_none()))?;
            Pattern::new(text(pattern)?).err()?;
            return Some(Issue::new(
                pattern.at,
                format!("invalid {} argument", call.function),
            ));
        }
        "format" => {
            let Kind::List(items) = &call.args.first()?.kind else {
                return None;
            };
            let arguments = items.iter().map(|item| &item.value);
            let types: Vec<_> = arguments
                .map(|node| unprintable(node).unwrap_or(&node.ty))
                .collect();
            check_format(text(call.target.as_ref()?)?, &types)
                .err()?
                .to_string()
        }
        _ if is_converted_literal(node) => {
            let program = Program { root: node.clone() };
            Run::new().evaluate(&program).err()?.to_string()
        }
        _ => return None,
    };
    Some(Issue::new(node.at, message))
}

/// Finds a type that `format` can't print, also inside literals of lists and maps.
fn unprintable(node: &Node) -> Option<&Type> {
    match &node.kind {
        Kind::List(items) => items.iter().find_map(|item| unprintable(&item.value)),
        Kind::Map(entries) => entries
            .iter()
            .find_map(|entry| unprintable(&entry.key).or_else(|| unprintable(&entry.value))),
        _ => (!is_printable(&node.ty)).then_some(&node.ty),
    }
}

/// Whether the node is a literal in any number of type conversions.
/// Upstream evaluates those when it compiles.
fn is_converted_literal(node: &Node) -> bool {
    const CONVERSIONS: [&str; 9] = [
        "bool",
        "bytes",
        "double",
        "duration",
        "dyn",
        "int",
        "string",
        "timestamp",
        "uint",
    ];
    match &node.kind {
        Kind::Literal(_) => true,
        Kind::Call(call) => {
            CONVERSIONS.contains(&&*call.function) && call.args.iter().all(is_converted_literal)
        }
        _ => false,
    }
}
