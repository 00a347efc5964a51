//! Parses function signatures. They are constants of this crate, so a malformed one is a bug and panics.

use super::{Implementation, Overload};
use crate::types::Type;

pub(super) fn read(text: &str, call: Implementation) -> Overload {
    let (given, result) = text.split_once(" -> ").expect("a signature has a result");
    let (target, args) = given.split_once('(').expect("a signature has arguments");
    let mut params = Vec::new();
    let mut types = Vec::new();
    let member = !target.is_empty();
    if member {
        types.push(ty(target.trim_end_matches('.'), &mut params));
    }
    for arg in split(args.trim_end_matches(')')) {
        types.push(ty(arg, &mut params));
    }
    let result = ty(result, &mut params);
    Overload {
        member,
        args: types,
        result,
        params: u32::try_from(params.len()).expect("a signature has at most 26 type parameters"),
        call,
    }
}

/// Splits a list of types at the commas outside angle brackets.
fn split(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut depth = 0;
    let mut start = 0;
    for (at, c) in text.char_indices() {
        match c {
            '<' => depth += 1,
            '>' => depth -= 1,
            ',' if depth == 0 => {
                parts.push(text[start..at].trim());
                start = at + 1;
            }
            _ => {}
        }
    }
    let last = text[start..].trim();
    if !last.is_empty() {
        parts.push(last);
    }
    parts
}

fn ty(text: &str, params: &mut Vec<char>) -> Type {
    if let Some((outer, inner)) = text.strip_suffix('>').and_then(|text| text.split_once('<')) {
        let inner: Vec<Type> = split(inner).into_iter().map(|part| ty(part, params)).collect();
        return match (outer, inner.as_slice()) {
            ("list", [of]) => Type::list(of.clone()),
            ("optional", [of]) => Type::optional(of.clone()),
            ("map", [key, value]) => Type::map(key.clone(), value.clone()),
            _ => panic!("unknown type in a function signature: {text}"),
        };
    }
    match text {
        "dyn" => Type::Dyn,
        "null" => Type::Null,
        "bool" => Type::Bool,
        "int" => Type::Int,
        "uint" => Type::Uint,
        "double" => Type::Double,
        "string" => Type::String,
        "bytes" => Type::Bytes,
        "duration" => Type::Duration,
        "timestamp" => Type::Timestamp,
        "type" => Type::Type,
        "url" => Type::URL,
        "ip" => Type::IP,
        "cidr" => Type::CIDR,
        "quantity" => Type::QUANTITY,
        "semver" => Type::SEMVER,
        "format" => Type::FORMAT,
        "authorizer" => Type::AUTHORIZER,
        "path" => Type::PATH_CHECK,
        "group" => Type::GROUP_CHECK,
        "resource" => Type::RESOURCE_CHECK,
        "decision" => Type::DECISION,
        _ => {
            let letter = text.chars().next().expect("a type has a name");
            assert!(
                text.len() == 1 && letter.is_ascii_uppercase(),
                "unknown type in a function signature: {text}"
            );
            let id = params
                .iter()
                .position(|known| *known == letter)
                .unwrap_or_else(|| {
                    params.push(letter);
                    params.len() - 1
                });
            Type::Param(u32::try_from(id).expect("a signature has at most 26 type parameters"))
        }
    }
}
