//! The functions of the language and of Kubernetes' extensions.
//!
//! Each file declares its functions with their signatures, written as text, and implements them over
//! [`Value`]s. A function is only called with arguments that match one of its signatures.

mod authorization;
mod conversion;
mod format;
mod format_text;
mod lists;
mod maps;
mod net;
mod operators;
mod optionals;
mod quantities;
mod sets;
mod signature;
mod strings;
mod times;
mod urls;
mod versions;

pub(crate) use format_text::{check as check_format, is_printable};
pub(crate) use maps::{insert, insert_all};
pub(crate) use strings::search;

use crate::types::Type;
use crate::value::{Outcome, Value};
use std::collections::BTreeMap;
use std::sync::OnceLock;

type Implementation = for<'a> fn(&[Value<'a>]) -> Outcome<'a>;

/// A CEL function with its signatures and implementation.
struct Function {
    name: &'static str,
    /// Signatures such as `(string, int) -> string`, or `string.(int) -> string` for a member function.
    /// A capital letter is a type parameter.
    signatures: &'static [&'static str],
    call: Implementation,
}

/// One signature of a function, with its implementation.
#[derive(Debug)]
pub(crate) struct Overload {
    pub member: bool,
    /// The argument types. For a member call, the receiver comes first.
    pub args: Vec<Type>,
    pub result: Type,
    /// The number of distinct type parameters in the signature.
    pub params: u32,
    pub call: Implementation,
}

impl Overload {
    pub(crate) fn accepts(&self, args: &[Value<'_>]) -> bool {
        args.len() == self.args.len() && args.iter().zip(&self.args).all(|(arg, ty)| arg.is_of(ty))
    }
}

const FILES: [&[Function]; 13] = [
    operators::FUNCTIONS,
    conversion::FUNCTIONS,
    strings::FUNCTIONS,
    lists::FUNCTIONS,
    sets::FUNCTIONS,
    optionals::FUNCTIONS,
    times::FUNCTIONS,
    net::FUNCTIONS,
    urls::FUNCTIONS,
    quantities::FUNCTIONS,
    versions::FUNCTIONS,
    format::FUNCTIONS,
    authorization::FUNCTIONS,
];

/// The overloads of a function. `None` if there is no such function.
pub(crate) fn overloads(name: &str) -> Option<&'static [Overload]> {
    static ALL: OnceLock<BTreeMap<&'static str, Vec<Overload>>> = OnceLock::new();
    let all = ALL.get_or_init(|| {
        let mut all: BTreeMap<&'static str, Vec<Overload>> = BTreeMap::new();
        for function in FILES.into_iter().flatten() {
            let overloads = all.entry(function.name).or_default();
            overloads.extend(
                function
                    .signatures
                    .iter()
                    .map(|text| signature::read(text, function.call)),
            );
        }
        all
    });
    all.get(name).map(Vec::as_slice)
}

/// Returns the type that `name` denotes in an expression such as `type(x) == NAME`.
pub(crate) fn type_named(name: &str) -> Option<Type> {
    Some(match name {
        "list" => Type::list(Type::Dyn),
        "map" => Type::map(Type::Dyn, Type::Dyn),
        "optional_type" => Type::optional(Type::Dyn),
        "null_type" => Type::Null,
        "google.protobuf.Timestamp" => Type::Timestamp,
        "google.protobuf.Duration" => Type::Duration,
        "bool" => Type::Bool,
        "int" => Type::Int,
        "uint" => Type::Uint,
        "double" => Type::Double,
        "string" => Type::String,
        "bytes" => Type::Bytes,
        "type" => Type::Type,
        _ => {
            let known = [
                Type::URL,
                Type::IP,
                Type::CIDR,
                Type::QUANTITY,
                Type::SEMVER,
                Type::FORMAT,
            ];
            return known.into_iter().find(|ty| ty.to_string() == name);
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_signature_can_be_read() {
        for function in FILES.into_iter().flatten() {
            let overloads = overloads(function.name).expect(function.name);
            assert!(overloads.len() >= function.signatures.len());
        }
        let contains = &overloads("contains").unwrap()[0];
        assert!(contains.member);
        assert_eq!(contains.args, [Type::String, Type::String]);
        assert_eq!(contains.result, Type::Bool);
    }
}
