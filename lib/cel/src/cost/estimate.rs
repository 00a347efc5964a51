//! Estimates the minimum and maximum cost of an expression from the declared sizes of its inputs.

mod calls;

use super::{CostEstimate, LIST, MAP, STRUCT};
use crate::ast::{Call, Fold, FoldKind, Kind, Literal, Node, Resolution};
use crate::decl::{Decl, DeclKind};
use crate::env::Env;
use crate::types::Type;

pub(crate) fn estimate(env: &Env, root: &Node) -> CostEstimate {
    let mut estimator = Estimator {
        env,
        root: env.variable_decl("self").map(|decl| &**decl),
        scope: Vec::new(),
    };
    estimator.estimate(root).cost
}

struct Estimator<'e> {
    env: &'e Env,
    /// The declaration of `self`, if the expression is a validation rule.
    root: Option<&'e Decl>,
    scope: Vec<NodeEstimate<'e>>,
}

/// Where a value is declared. Upstream keeps a path of names for each value, and looks it up to get the size.
#[derive(Debug, Clone, Copy, Default)]
enum Place<'e> {
    /// The path is empty, as for the result of a call.
    #[default]
    Computed,
    Declared(&'e Decl),
    /// A key of a declared map. Its size counts as zero.
    Key,
    Unknown,
}

/// One name in the path of a value.
#[derive(Clone, Copy)]
enum Step<'n> {
    Field(&'n str),
    Item,
    Key,
    Index,
}

/// The estimated sizes of the keys and items of a computed list or map.
#[derive(Debug, Clone, Copy)]
struct Parts {
    is_list: bool,
    keys: CostEstimate,
    items: CostEstimate,
}

/// The estimated cost of a subexpression, and the estimated size of its value.
#[derive(Debug, Clone, Copy, Default)]
struct NodeEstimate<'e> {
    cost: CostEstimate,
    size: Option<CostEstimate>,
    place: Place<'e>,
    parts: Option<Parts>,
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

impl Place<'_> {
    fn size(self) -> Option<CostEstimate> {
        match self {
            Self::Declared(decl) => Some(CostEstimate::new(0, decl.max_elements)),
            Self::Key => Some(CostEstimate::default()),
            Self::Computed | Self::Unknown => None,
        }
    }

    /// Follows a step from a declared value.
    fn below(self, step: Step<'_>) -> Self {
        let Self::Declared(decl) = self else {
            return Self::Unknown;
        };
        match (step, &decl.kind) {
            (Step::Field(name), _) => decl.field(name).map_or(Self::Unknown, |of| Self::Declared(of)),
            (Step::Item, DeclKind::List(of, _) | DeclKind::Map(of)) => Self::Declared(of),
            (Step::Key, DeclKind::Map(_)) => Self::Key,
            _ => Self::Unknown,
        }
    }
}

impl Parts {
    fn for_list(items: CostEstimate) -> Self {
        Self {
            is_list: true,
            keys: ONE,
            items,
        }
    }

    fn either(a: Option<Self>, b: Option<Self>) -> Option<Self> {
        let a = a?;
        let b = b?;
        Some(Self {
            is_list: a.is_list,
            keys: a.keys.either(b.keys),
            items: a.items.either(b.items),
        })
    }
}

impl<'e> Estimator<'e> {
    /// The place of a path with one name. In a validation rule, upstream takes any such name for `self`. So a
    /// type name and an item of a computed list have the size of `self`, and published rules depend on that.
    fn first_place(&self) -> Place<'e> {
        self.root.map_or(Place::Unknown, Place::Declared)
    }

    fn step(&self, from: Place<'e>, step: Step<'_>) -> Place<'e> {
        match (from, step) {
            (Place::Computed, _) => self.first_place(),
            // Only device selectors know the size of `map.key`.
            (Place::Declared(decl), Step::Field(_))
                if self.root.is_some() && matches!(decl.kind, DeclKind::Map(_)) =>
            {
                Place::Unknown
            }
            _ => from.below(step),
        }
    }

    fn estimate(&mut self, node: &Node) -> NodeEstimate<'e> {
        let mut estimate = self.part(node);
        estimate.size = estimate.size.or_else(|| known_size(estimate.place, &node.ty));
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
            Kind::Ident(ident) => {
                if let Resolution::Local(index) = ident.resolution {
                    let local = self.scope.get(index).copied().unwrap_or_default();
                    let size = known_size(local.place, &node.ty).or(local.size);
                    return NodeEstimate {
                        cost: ONE,
                        size,
                        ..local
                    };
                }
                let decl = self
                    .root
                    .or_else(|| self.env.variable_decl(&ident.name).map(|decl| &**decl));
                NodeEstimate {
                    place: decl.map_or(Place::Unknown, Place::Declared),
                    ..NodeEstimate::from_cost(ONE)
                }
            }
            Kind::Select(select) => {
                let operand = self.estimate(&select.operand);
                // For upstream, `a.?b` is a call.
                let counted = select.optional || matches!(select.operand.ty, Type::Map(_) | Type::Object(_));
                let own = CostEstimate::fixed(u64::from(counted && !select.test));
                let mut estimate = NodeEstimate::from_cost(operand.cost.add(own));
                if !select.test && !select.optional {
                    estimate.place = self.step(operand.place, Step::Field(&select.field));
                }
                estimate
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
                    parts: Parts::either(yes.parts, no.parts),
                    place: Place::Computed,
                }
            }
            Kind::Call(call) => self.call(call),
            Kind::List(items) => {
                let items = self.estimate_all(items.iter().map(|item| &item.value));
                NodeEstimate {
                    cost: total(&items).add(CostEstimate::fixed(LIST)),
                    size: Some(CostEstimate::fixed(items.len() as u64)),
                    parts: Some(Parts::for_list(either_sizes(&items))),
                    place: Place::Computed,
                }
            }
            Kind::Map(entries) => {
                let keys = self.estimate_all(entries.iter().map(|entry| &entry.key));
                let values = self.estimate_all(entries.iter().map(|entry| &entry.value));
                NodeEstimate {
                    cost: total(&keys).add(total(&values)).add(CostEstimate::fixed(MAP)),
                    size: Some(CostEstimate::fixed(keys.len() as u64)),
                    parts: Some(Parts {
                        is_list: false,
                        keys: either_sizes(&keys),
                        items: either_sizes(&values),
                    }),
                    place: Place::Computed,
                }
            }
            Kind::Struct(made) => {
                let fields = self.estimate_all(made.fields.iter().map(|field| &field.value));
                NodeEstimate::from_cost(total(&fields).add(CostEstimate::fixed(STRUCT)))
            }
            Kind::Fold(fold) => self.fold(fold, &node.ty),
            Kind::Bind(bind) => {
                let value = self.estimate(&bind.value);
                self.scope.push(value);
                let body = self.estimate(&bind.body);
                self.scope.pop();
                NodeEstimate {
                    cost: value.cost.add(body.cost).add(CostEstimate::fixed(LIST)),
                    place: Place::Computed,
                    ..body
                }
            }
        }
    }

    fn fold(&mut self, fold: &Fold, ty: &Type) -> NodeEstimate<'e> {
        let range = self.estimate(&fold.range);
        let is_list = range
            .parts
            .map_or(matches!(fold.range.ty, Type::List(_)), |parts| parts.is_list);
        let variable = |step, size| NodeEstimate {
            size,
            place: self.step(range.place, step),
            ..NodeEstimate::default()
        };
        let key = variable(
            if is_list { Step::Index } else { Step::Key },
            range.parts.map(|parts| parts.keys),
        );
        let value = variable(Step::Item, range.parts.map(|parts| parts.items));
        let only = if is_list { value } else { key };
        let outside = self.scope.len();
        if fold.second.is_some() {
            self.scope.extend([key, value]);
        } else {
            self.scope.push(only);
        }
        let filter = fold.filter.as_ref().map(|filter| self.estimate(filter).cost);
        let body = self.estimate(&fold.body);
        self.scope.truncate(outside);
        let fixed = CostEstimate::fixed;
        // The macro expands to a loop. These are the costs of its initial value, of one iteration
        // and of its result.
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
        let items = match (fold.kind, ty) {
            (FoldKind::List, _) => Some(body.size()),
            (FoldKind::Filter, Type::List(of)) => Some(known_size(only.place, of).unwrap_or(only.size())),
            _ => None,
        };
        NodeEstimate {
            cost: range
                .cost
                .add(fixed(start + result))
                .add(range.size().times(round)),
            size: Some(if made { range.size() } else { ONE }),
            // The loop starts with an empty list, whose items count as empty.
            parts: items.map(|items| Parts::for_list(items.either(fixed(0)))),
            place: Place::Computed,
        }
    }

    fn call(&mut self, call: &Call) -> NodeEstimate<'e> {
        let args = self.estimate_all(call.target.iter().chain(&call.args));
        let spent = total(&args);
        if call.function == "dyn" {
            return NodeEstimate {
                cost: spent.add(ONE),
                place: Place::Computed,
                ..args[0]
            };
        }
        let mut cost = CostEstimate::new(u64::MAX, 0);
        let mut size: Option<CostEstimate> = None;
        for overload in &call.overloads {
            let (own, result) = calls::for_overload(call, overload, &args);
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
            "_[_]" if !matches!(call.args[0].ty, Type::Optional(_)) => {
                estimate.place = self.step(args[0].place, Step::Item);
                estimate.size = args[0].parts.map(|parts| parts.items);
            }
            "_+_" => estimate.parts = Parts::either(args[0].parts, args[1].parts),
            _ => {}
        }
        estimate
    }
}

/// Returns the size of a value that follows from its declaration or its type.
fn known_size(place: Place<'_>, ty: &Type) -> Option<CostEstimate> {
    place.size().or_else(|| ty.is_scalar().then_some(ONE))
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

/// Returns the cost of one iteration, which is `filter ? step : accumulator` if there is a filter.
fn choice(filter: Option<CostEstimate>, step: CostEstimate) -> CostEstimate {
    filter.map_or(step, |filter| filter.add(step.either(ONE)))
}
