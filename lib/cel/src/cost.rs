//! The cost of expressions: measured while they run, and estimated in advance from the declared sizes.
//!
//! One cost unit is about 50 ns in upstream's implementation. The measurement and the estimate follow
//! `interpreter/runtimecost.go` and `checker/cost.go` of `cel-go`, and
//! `staging/src/k8s.io/apiserver/pkg/cel/library/cost.go` of Kubernetes 1.36. The estimate decides whether a
//! validation rule is accepted, so it must accept the same rules as upstream's.

mod estimate;
mod range;

pub(crate) use estimate::estimate;
pub use range::CostEstimate;

use crate::ast::Call;
use crate::types::Type;
use crate::value::Value;

/// The cost limit of one expression.
pub const PER_CALL_LIMIT: u64 = 1_000_000;

pub(crate) const LIST: u64 = 10;
pub(crate) const MAP: u64 = 30;
pub(crate) const STRUCT: u64 = 40;

/// The cost of traversing a string, per character.
const TRAVERSAL: f64 = 0.1;
/// The cost of a regex per character of the pattern. It is multiplied by the cost of traversing the input.
const PATTERN: f64 = 0.25;
/// The cost of an authorization check. At most two checks fit within an expression's cost limit.
const AUTHORIZATION: u64 = 350_000;

fn scaled(size: u64, factor: f64) -> u64 {
    (size as f64 * factor).ceil() as u64
}

/// Returns the part of a call's cost that depends on its result.
pub(crate) fn for_result(call: &Call, result: &Value<'_>) -> u64 {
    match call.function.as_str() {
        "join" => scaled(result.size(), 2.0 * TRAVERSAL),
        "slice" | "lists.range" | "reverse" => result.size(),
        _ => 0,
    }
}

/// Returns the cost of a call, excluding its arguments and result.
/// For a member call, `args` starts with the receiver.
pub(crate) fn for_call(call: &Call, args: &[Value<'_>]) -> u64 {
    let size = |at: usize| args.get(at).map_or(0, Value::size);
    let once = |at: usize| scaled(size(at), TRAVERSAL);
    let text = |at: usize| matches!(args.get(at), Some(Value::String(_)));
    match call.function.as_str() {
        "check" => AUTHORIZATION,
        "fieldSelector" | "labelSelector" => {
            LIST + once(1) + scaled(scaled(size(1), 0.5), (LIST + STRUCT) as f64)
        }
        "isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf" => args.first().map_or(0, traversal),
        "url"
        | "lowerAscii"
        | "upperAscii"
        | "substring"
        | "trim"
        | "jsonpatch.escapeKey"
        | "cidr"
        | "isIP"
        | "isCIDR"
        | "quantity"
        | "isQuantity"
        | "semver"
        | "isSemver"
        | "startsWith"
        | "endsWith"
        | "strings.quote"
        | "format" => once(0),
        "ip" if text(0) => once(0),
        "string" if matches!(args.first(), Some(Value::Bytes(_))) => once(0),
        "bytes" if text(0) => once(0),
        "replace" | "split" | "ip.isCanonical" => scaled(size(0), 2.0 * TRAVERSAL),
        "join" => 0,
        "matches" | "find" | "findAll" => scaled(size(0) + 1, TRAVERSAL) * scaled(size(1), PATTERN),
        "contains" => once(0) * once(1),
        "containsIP" | "containsCIDR" => {
            let inner = if text(1) { once(1) } else { 0 };
            let ranges = if call.function == "containsCIDR" {
                once(0) + 1
            } else {
                0
            };
            scaled(2 * size(0), TRAVERSAL) + ranges + inner
        }
        "validate" => match args.first() {
            Some(Value::Format(format)) => {
                scaled(size(1) + 1, TRAVERSAL) * scaled(format.pattern_size, PATTERN)
            }
            _ => 1,
        },
        "@in" if matches!(args.get(1), Some(Value::List(_))) => size(1),
        "_==_" | "_!=_" | "_<_" | "_<=_" | "_>_" | "_>=_" => scaled(size(0).min(size(1)), TRAVERSAL),
        "_+_" if matches!(args.first(), Some(Value::String(_) | Value::Bytes(_))) => {
            scaled(size(0) + size(1), TRAVERSAL)
        }
        "sets.contains" | "sets.intersects" => 1 + size(0) * size(1),
        "sets.equivalent" => 1 + 2 * size(0) * size(1),
        "slice" | "lists.range" | "reverse" => 1 + LIST,
        "flatten" => {
            let depth = match args.get(1) {
                Some(Value::Int(depth)) => u64::try_from(*depth).unwrap_or(0),
                _ => 1,
            };
            (1 + LIST).saturating_add(depth.saturating_mul(size(0)))
        }
        "sort" | "distinct" | "@sortByAssociatedKeys" => {
            let keys = args.last().map_or(0, Value::size);
            1 + LIST + 2 * keys * keys
        }
        _ => 1,
    }
}

/// The cost of iterating over a value and everything in it.
fn traversal(value: &Value<'_>) -> u64 {
    match value {
        Value::String(_) | Value::Bytes(_) => value.size() / 10,
        Value::List(list) => list.iter().flatten().map(|item| traversal(&item)).sum(),
        Value::Map(map) => map
            .keys()
            .iter()
            .filter_map(|key| map.get(key)?.ok())
            .map(|value| 1 + traversal(&value))
            .sum(),
        _ => 1,
    }
}

/// Whether the type is a Kubernetes type whose values are compared at constant cost.
fn is_plain_opaque(ty: &Type) -> bool {
    matches!(ty, Type::Opaque(_)) && *ty != Type::URL && *ty != Type::FORMAT
}
