//! Estimates the minimum and maximum cost of an expression from the declared sizes of its inputs.

use super::{AUTHORIZATION, CostEstimate, LIST, MAP, PATTERN, STRUCT, TRAVERSAL, is_plain_opaque};
use crate::ast::{Call, Fold, FoldKind, Kind, Literal, Node, Resolution};
use crate::decl::{Decl, DeclKind};
use crate::env::Env;
use crate::library::Overload;
use crate::types::Type;

pub(crate) fn estimate(env: &Env, root: &Node) -> CostEstimate {
    let mut estimator = Estimator {
        env,
        scope: Vec::new(),
    };
    estimator.estimate(root).cost
}

struct Estimator<'e> {
    env: &'e Env,
    scope: Vec<NodeEstimate<'e>>,
}

/// The estimated cost of a subexpression, and the estimated size of its value.
#[derive(Debug, Clone, Copy, Default)]
struct NodeEstimate<'e> {
    cost: CostEstimate,
    size: Option<CostEstimate>,
    /// The value's declaration, if it is part of a declared variable.
    decl: Option<&'e Decl>,
    /// The estimated sizes of the value's keys and items.
    parts: Option<(CostEstimate, CostEstimate)>,
}

const ONE: CostEstimate = CostEstimate::fixed(1);

impl NodeEstimate<'_> {
    /// The estimate for a value about which nothing but its cost is known.
    fn from_cost(cost: CostEstimate) -> Self {
        Self {
            cost,
            ..Self::default()
        }
    }

    fn size(&self) -> CostEstimate {
        self.size.unwrap_or(CostEstimate::UNKNOWN)
    }
}

impl<'e> Estimator<'e> {
    fn estimate(&mut self, node: &Node) -> NodeEstimate<'e> {
        let mut estimate = self.part(node);
        estimate.size = estimate
            .size
            .or_else(|| estimate.decl.map(declared_size))
            .or_else(|| node.ty.is_scalar().then_some(ONE));
        estimate
    }

    fn estimate_all<'n>(&mut self, nodes: impl IntoIterator<Item = &'n Node>) -> Vec<NodeEstimate<'e>> {
        nodes.into_iter().map(|node| self.estimate(node)).collect()
    }

    fn part(&mut self, node: &Node) -> NodeEstimate<'e> {
        match &node.kind {
            Kind::Literal(literal) => NodeEstimate {
                size: Some(CostEstimate::fixed(match literal {
                    Literal::String(text) => text.chars().count() as u64,
                    Literal::Bytes(bytes) => bytes.len() as u64,
                    _ => 1,
                })),
                ..NodeEstimate::default()
            },
            Kind::Ident(ident) => match &ident.resolution {
                Resolution::Local(index) => NodeEstimate {
                    cost: ONE,
                    ..self.scope.get(*index).copied().unwrap_or_default()
                },
                Resolution::Variable => NodeEstimate {
                    cost: ONE,
                    decl: self.env.variable_decl(&ident.name).map(|decl| &**decl),
                    ..NodeEstimate::default()
                },
                _ => NodeEstimate::from_cost(ONE),
            },
            Kind::Select(select) => {
                let operand = self.estimate(&select.operand);
                let counted = matches!(select.operand.ty, Type::Map(_) | Type::Object(_));
                let own = CostEstimate::fixed(u64::from(counted && !select.test));
                NodeEstimate {
                    cost: operand.cost.add(own),
                    decl: operand
                        .decl
                        .filter(|_| !select.test)
                        .and_then(|decl| Some(&**decl.field(&select.field)?)),
                    ..NodeEstimate::default()
                }
            }
            Kind::Logic(_, terms) => {
                let terms = self.estimate_all(terms);
                let least = terms.first().map_or(0, |first| first.cost.min);
                NodeEstimate::from_cost(CostEstimate::new(least, total(&terms).max))
            }
            Kind::Conditional(parts) => {
                let [condition, yes, no] = [0, 1, 2].map(|at| self.estimate(&parts[at]));
                NodeEstimate {
                    cost: condition.cost.add(yes.cost.either(no.cost)),
                    size: Some(yes.size().either(no.size())),
                    parts: either_parts(yes.parts, no.parts),
                    decl: None,
                }
            }
            Kind::Call(call) => self.call(call),
            Kind::List(items) => {
                let items = self.estimate_all(items.iter().map(|item| &item.value));
                NodeEstimate {
                    cost: total(&items).add(CostEstimate::fixed(LIST)),
                    size: Some(CostEstimate::fixed(items.len() as u64)),
                    parts: Some((ONE, either_sizes(&items))),
                    decl: None,
                }
            }
            Kind::Map(entries) => {
                let keys = self.estimate_all(entries.iter().map(|entry| &entry.key));
                let values = self.estimate_all(entries.iter().map(|entry| &entry.value));
                NodeEstimate {
                    cost: total(&keys).add(total(&values)).add(CostEstimate::fixed(MAP)),
                    size: Some(CostEstimate::fixed(keys.len() as u64)),
                    parts: Some((either_sizes(&keys), either_sizes(&values))),
                    decl: None,
                }
            }
            Kind::Struct(made) => {
                let fields = self.estimate_all(made.fields.iter().map(|field| &field.value));
                NodeEstimate::from_cost(total(&fields).add(CostEstimate::fixed(STRUCT)))
            }
            Kind::Fold(fold) => self.fold(fold),
            Kind::Bind(bind) => {
                let value = self.estimate(&bind.value);
                self.scope.push(value);
                let body = self.estimate(&bind.body);
                self.scope.pop();
                NodeEstimate {
                    cost: value.cost.add(body.cost).add(CostEstimate::fixed(LIST)),
                    ..body
                }
            }
        }
    }

    fn fold(&mut self, fold: &Fold) -> NodeEstimate<'e> {
        let range = self.estimate(&fold.range);
        let (key, value) = parts_of(&range, &fold.range.ty);
        let outside = self.scope.len();
        if fold.second.is_some() {
            self.scope.extend([key, value]);
        } else {
            let is_map = matches!(fold.range.ty, Type::Map(_));
            self.scope.push(if is_map { key } else { value });
        }
        let filter = fold.filter.as_ref().map(|filter| self.estimate(filter).cost);
        let body = self.estimate(&fold.body);
        self.scope.truncate(outside);
        let fixed = CostEstimate::fixed;
        // The macro expands to a loop. These are the costs of its initial value, of one iteration and of its result.
        let (start, round, result) = match fold.kind {
            FoldKind::All | FoldKind::Exists => {
                let condition = if fold.kind == FoldKind::All { 2 } else { 3 };
                let step = CostEstimate::new(1, body.cost.max.saturating_add(1));
                (0, fixed(condition).add(step), 1)
            }
            FoldKind::ExistsOne => (0, body.cost.add(CostEstimate::new(1, 2)), 2),
            FoldKind::Filter => (LIST, body.cost.add(CostEstimate::new(1, LIST + 3)), 1),
            FoldKind::List => (LIST, choice(filter, body.cost.add(fixed(LIST + 2))), 1),
            FoldKind::Map => (MAP, choice(filter, body.cost.add(fixed(3))), 1),
            FoldKind::MapEntry => (MAP, choice(filter, body.cost.add(fixed(2))), 1),
        };
        let made = !matches!(fold.kind, FoldKind::All | FoldKind::Exists | FoldKind::ExistsOne);
        NodeEstimate {
            cost: range
                .cost
                .add(fixed(start + result))
                .add(range.size().times(round)),
            size: Some(if made { range.size() } else { ONE }),
            parts: match fold.kind {
                FoldKind::List | FoldKind::Map => Some((ONE, body.size())),
                FoldKind::Filter => Some((ONE, value.size())),
                _ => None,
            },
            decl: None,
        }
    }

    fn call(&mut self, call: &Call) -> NodeEstimate<'e> {
        let args = self.estimate_all(call.target.iter().chain(&call.args));
        let spent = total(&args);
        if call.function == "dyn" {
            return NodeEstimate {
                cost: spent.add(ONE),
                ..args[0]
            };
        }
        let mut cost = CostEstimate::new(u64::MAX, 0);
        let mut size: Option<CostEstimate> = None;
        for overload in &call.overloads {
            let (own, result) = of_overload(call, overload, &args);
            cost = cost.either(own);
            size = result
                .map(|result| size.map_or(result, |size| size.either(result)))
                .or(size);
        }
        let mut estimate = NodeEstimate {
            cost: cost.add(spent),
            size,
            ..NodeEstimate::default()
        };
        match call.function.as_str() {
            "_[_]" | "_[?_]" => {
                let item = parts_of(&args[0], &Type::list(Type::Dyn)).1;
                estimate.decl = item.decl;
                estimate.size = item.size;
            }
            "_+_" => estimate.parts = either_parts(args[0].parts, args[1].parts),
            _ => {}
        }
        estimate
    }
}

fn declared_size(decl: &Decl) -> CostEstimate {
    CostEstimate::new(0, decl.max_elements)
}

fn total(parts: &[NodeEstimate<'_>]) -> CostEstimate {
    parts
        .iter()
        .fold(CostEstimate::default(), |sum, part| sum.add(part.cost))
}

fn either_sizes(parts: &[NodeEstimate<'_>]) -> CostEstimate {
    let sizes = parts.iter().map(NodeEstimate::size);
    sizes.reduce(CostEstimate::either).unwrap_or_default()
}

type Parts = Option<(CostEstimate, CostEstimate)>;

fn either_parts(a: Parts, b: Parts) -> Parts {
    let (a, b) = (a?, b?);
    Some((a.0.either(b.0), a.1.either(b.1)))
}

/// Returns the cost of one iteration, which is `filter ? step : accumulator` if there is a filter.
fn choice(filter: Option<CostEstimate>, step: CostEstimate) -> CostEstimate {
    filter.map_or(step, |filter| filter.add(step.either(ONE)))
}

/// Returns the estimates for the keys and the items of a list or map.
fn parts_of<'e>(of: &NodeEstimate<'e>, ty: &Type) -> (NodeEstimate<'e>, NodeEstimate<'e>) {
    let item = of.decl.and_then(|decl| match &decl.kind {
        DeclKind::List(item, _) | DeclKind::Map(item) => Some(&**item),
        _ => None,
    });
    let part = |size: Option<CostEstimate>, decl: Option<&'e Decl>| NodeEstimate {
        size: size.or_else(|| decl.map(declared_size)),
        decl,
        ..NodeEstimate::default()
    };
    let keys = of.parts.map(|parts| parts.0);
    let keys = keys.or_else(|| (matches!(ty, Type::Map(_)) && of.decl.is_some()).then(CostEstimate::default));
    (part(keys, None), part(of.parts.map(|parts| parts.1), item))
}

/// Estimates the cost of a call without its arguments, and the size of its result.
fn of_overload(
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
    let plain = |cost| (cost, None);
    let made = |size: CostEstimate| (ONE.add(fixed(LIST)).add(size), Some(size));
    match call.function.as_str() {
        "check" => plain(fixed(AUTHORIZATION)),
        "fieldSelector" | "labelSelector" => {
            let requirements = size(1).scaled(0.5).scaled((LIST + STRUCT) as f64);
            plain(fixed(LIST).add(once(1)).add(requirements))
        }
        "isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf" => match ty(0) {
            Type::List(of) => {
                let item = parts_of(&args[0], ty(0)).1;
                let text = matches!(**of, Type::String | Type::Bytes);
                let compared = if text {
                    ONE.add(item.size().scaled(TRAVERSAL))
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
            let item = parts_of(&args[0], ty(0)).1.size();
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
        "matches" | "find" | "findAll" => {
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
        "_==_" | "_!=_" | "_<_" | "_<=_" | "_>_" | "_>=_" => {
            let types = |at: usize| call.args.get(at).map(|arg| &arg.ty);
            if call.function == "_==_" && types(0) == types(1) && types(0).is_some_and(is_plain_opaque) {
                return plain(ONE);
            }
            let most = size(0).max.min(size(1).max);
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
