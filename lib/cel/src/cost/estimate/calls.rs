//! Estimates the cost of each function, and the size of its result.

use super::{NodeEstimate, ONE, Step};
use crate::ast::{Call, Kind, Literal};
use crate::cost::{AUTHORIZATION, CostEstimate, LIST, PATTERN, STRUCT, TRAVERSAL, is_plain_opaque};
use crate::library::Overload;
use crate::types::Type;

/// Estimates the cost of a call without its arguments, and the size of its result.
pub(super) fn for_overload(
    call: &Call,
    overload: &Overload,
    args: &[NodeEstimate<'_>],
) -> (CostEstimate, Option<CostEstimate>) {
    let fixed = CostEstimate::fixed;
    let size = |at: usize| args.get(at).map_or(CostEstimate::UNKNOWN, NodeEstimate::size);
    let ty = |at: usize| overload.args.get(at).unwrap_or(&Type::Dyn);
    let literal = |at: usize| match call.args.get(at).map(|arg| &arg.kind) {
        Some(Kind::Literal(Literal::Int(value))) => u64::try_from(*value).ok(),
        _ => None,
    };
    let once = |at: usize| size(at).scaled(TRAVERSAL);
    let receiver = call.target.as_ref().map_or(&Type::Dyn, |target| &target.ty);
    let item = || {
        args[0]
            .place
            .below(Step::Item)
            .size()
            .unwrap_or(CostEstimate::UNKNOWN)
    };
    let plain = |cost| (cost, None);
    let made = |size: CostEstimate| (ONE.add(fixed(LIST)).add(size), Some(size));
    match call.function.as_str() {
        "check" => plain(fixed(AUTHORIZATION)),
        "fieldSelector" | "labelSelector" => {
            let requirements = size(1).scaled(0.5).scaled((LIST + STRUCT) as f64);
            plain(fixed(LIST).add(once(1)).add(requirements))
        }
        "isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf" => match receiver {
            Type::List(of) => {
                let text = matches!(**of, Type::String | Type::Bytes);
                let compared = if text {
                    ONE.add(item().scaled(TRAVERSAL))
                } else {
                    ONE
                };
                plain(size(0).times(compared))
            }
            _ => plain(once(0)),
        },
        "url" | "jsonpatch.escapeKey" | "lowerAscii" | "upperAscii" | "substring" | "trim" => {
            (once(0), Some(size(0)))
        }
        "replace" => (
            size(0).scaled(2.0 * TRAVERSAL),
            Some(replaced(size(0), size(1), size(2))),
        ),
        "split" => {
            let most = literal(1).unwrap_or(size(0).max);
            (size(0).scaled(2.0 * TRAVERSAL), Some(CostEstimate::new(0, most)))
        }
        "join" => {
            let item = if *receiver == Type::Dyn { fixed(0) } else { item() };
            let between = CostEstimate {
                min: size(0).min.saturating_sub(1),
                max: size(0).max.saturating_sub(1),
            };
            let mut length = size(0).times(item);
            if args.len() > 1 {
                length = length.add(size(1).times(between));
            }
            (length.scaled(TRAVERSAL), Some(length))
        }
        "matches" | "find" | "findAll" if overload.member => {
            let cost = size(0).add(ONE).scaled(TRAVERSAL).times(size(1).scaled(PATTERN));
            let found = CostEstimate::new(0, size(0).max);
            (cost, (call.function != "matches").then_some(found))
        }
        "cidr" | "isIP" | "isCIDR" | "quantity" | "isQuantity" | "semver" | "isSemver" => plain(once(0)),
        "ip" if *ty(0) == Type::String => plain(once(0)),
        "ip.isCanonical" => plain(size(0).scaled(2.0 * TRAVERSAL)),
        "containsIP" | "containsCIDR" => {
            let address = CostEstimate::new(4, 16);
            let mut cost = address.add(address).scaled(TRAVERSAL);
            if call.function == "containsCIDR" {
                cost = cost.add(address.scaled(TRAVERSAL)).add(ONE);
            }
            plain(if *ty(1) == Type::String {
                cost.add(once(1))
            } else {
                cost
            })
        }
        "validate" => plain(once(1).scaled(128.0 * PATTERN)),
        "format" => plain(once(0)),
        "startsWith" | "endsWith" => plain(once(1)),
        "strings.quote" => {
            let quoted = CostEstimate {
                min: size(0).min.saturating_add(2),
                max: size(0).max.saturating_mul(2).saturating_add(2),
            };
            (once(0), Some(quoted))
        }
        "bytes" if *ty(0) == Type::String => (
            once(0),
            Some(CostEstimate::new(size(0).min, size(0).max.saturating_mul(4))),
        ),
        "string" if *ty(0) == Type::Bytes => (once(0), Some(CostEstimate::new(size(0).min / 4, size(0).max))),
        "contains" => plain(once(0).times(once(1))),
        "@in" if matches!(ty(1), Type::List(_)) => plain(size(1)),
        "_+_" => match ty(0) {
            Type::List(_) => (ONE, Some(size(0).add(size(1)))),
            Type::String | Type::Bytes => {
                let joined = size(0).add(size(1));
                (joined.scaled(TRAVERSAL), Some(joined))
            }
            _ => plain(ONE),
        },
        "_<_" | "_<=_" | "_>_" | "_>=_" if !matches!(ty(0), Type::String | Type::Bytes) => plain(ONE),
        "_==_" | "_!=_" | "_<_" | "_<=_" | "_>_" | "_>=_" => {
            let types = |at: usize| call.args.get(at).map(|arg| &arg.ty);
            if call.function == "_==_" && types(0) == types(1) && types(0).is_some_and(is_plain_opaque) {
                return plain(ONE);
            }
            let most = match (call.function.as_str(), types(0)) {
                ("_==_", Some(ty)) if *ty == Type::URL => args[1].size.unwrap_or(ONE).max,
                ("_==_", Some(ty)) if *ty == Type::FORMAT => 64,
                _ => size(0).max.min(size(1).max),
            };
            let compared = CostEstimate::new(u64::from(most > 0), most);
            plain(compared.scaled(TRAVERSAL))
        }
        "sets.contains" | "sets.intersects" => plain(size(0).times(size(1)).add(ONE)),
        "sets.equivalent" => plain(size(0).times(size(1)).times(fixed(2)).add(ONE)),
        "slice" => made(fixed(
            literal(1)
                .unwrap_or(size(0).max)
                .saturating_sub(literal(0).unwrap_or(0)),
        )),
        "lists.range" => made(fixed(literal(0).unwrap_or(u64::MAX))),
        "reverse" => made(size(0)),
        "flatten" => {
            let depth = if args.len() > 1 {
                literal(0).unwrap_or(u64::MAX)
            } else {
                1
            };
            (
                ONE.add(fixed(LIST)).add(size(0).times(fixed(depth))),
                Some(size(0)),
            )
        }
        "distinct" | "sort" | "@sortByAssociatedKeys" => {
            let keys = size(args.len() - 1);
            let text =
                matches!(ty(args.len() - 1), Type::List(of) if matches!(**of, Type::String | Type::Bytes));
            let factor = if text && call.function != "distinct" {
                2.0 + TRAVERSAL
            } else {
                2.0
            };
            let pairs = keys.times(keys);
            (ONE.add(fixed(LIST)).add(pairs.scaled(factor)), Some(pairs))
        }
        _ => plain(ONE),
    }
}

/// Estimates the length of a string after `replace`.
fn replaced(text: CostEstimate, old: CostEstimate, new: CostEstimate) -> CostEstimate {
    let bound = |text: u64, old: u64, new: u64, changes: bool| {
        if old == 0 {
            text.saturating_add(1).saturating_mul(new).saturating_add(text)
        } else if changes {
            text.div_ceil(old).saturating_mul(new)
        } else {
            text
        }
    };
    CostEstimate {
        min: bound(text.min, old.max, new.min, old.max > new.min),
        max: bound(text.max, old.min, new.max, new.max > old.min),
    }
}
