//! The syntax tree: made by the parser, annotated by the checker, walked by the interpreter.

use crate::library::Overload;
use crate::types::Type;

/// An expression and where it begins, for messages.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    /// Characters before it in the source.
    pub at: u32,
    /// Levels of expressions in it; bounded, because everything that walks the tree is recursive.
    pub depth: u16,
    /// The type that the checker has determined.
    pub ty: Type,
    pub kind: Kind,
}

#[derive(Debug, Clone)]
pub(crate) enum Kind {
    Literal(Literal),
    Ident(Ident),
    Select(Box<Select>),
    /// `a && b && c` (true) or `a || b || c` (false).
    Logic(bool, Vec<Node>),
    Conditional(Box<[Node; 3]>),
    Call(Box<Call>),
    List(Vec<Element>),
    Map(Vec<Entry>),
    Struct(Box<Struct>),
    Fold(Box<Fold>),
    Bind(Box<Bind>),
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Literal {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(String),
    Bytes(Vec<u8>),
}

#[derive(Debug, Clone)]
pub(crate) struct Ident {
    pub name: String,
    pub resolution: Resolution,
}

/// The source of a name's value.
#[derive(Debug, Clone, Default)]
pub(crate) enum Resolution {
    #[default]
    Unresolved,
    /// A variable of a macro: its place among those that are in scope.
    Local(usize),
    /// A variable of the environment.
    Variable,
    /// A variable that is itself an expression: `variables.NAME`.
    Computed(usize),
    /// The name of a type.
    Type(Type),
}

#[derive(Debug, Clone)]
pub(crate) struct Select {
    pub operand: Node,
    pub field: String,
    /// `has(a.b)`: whether it is there.
    pub test: bool,
    /// `a.?b`: the value as an optional.
    pub optional: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub function: String,
    pub target: Option<Node>,
    pub args: Vec<Node>,
    /// The overloads that the types of the arguments allow; more than one when some type is known only at run time.
    pub overloads: Vec<&'static Overload>,
    /// The compiled form of a pattern that is a literal.
    pub regex: Option<regex::Regex>,
}

#[derive(Debug, Clone)]
pub(crate) struct Element {
    pub value: Node,
    pub optional: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub key: Node,
    pub value: Node,
    pub optional: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Struct {
    pub type_name: String,
    pub fields: Vec<Field>,
}

#[derive(Debug, Clone)]
pub(crate) struct Field {
    pub at: u32,
    pub name: String,
    pub value: Node,
    pub optional: bool,
}

/// A macro that iterates over a list or map.
#[derive(Debug, Clone)]
pub(crate) struct Fold {
    pub kind: FoldKind,
    pub range: Node,
    /// One variable: the item of a list, the key of a map.
    pub variable: String,
    /// If there is a second variable, the first one is the index or key, and this one the value.
    pub second: Option<String>,
    pub filter: Option<Node>,
    pub body: Node,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FoldKind {
    All,
    Exists,
    ExistsOne,
    /// The items for which `body` is true.
    Filter,
    /// `map` and `transformList`.
    List,
    /// `transformMap`: the same keys, `body` as values.
    Map,
    /// `transformMapEntry`: `body` is a map whose entries are added.
    MapEntry,
}

/// A named value: `cel.bind`, and the basis of `optMap`, `optFlatMap` and `sortBy`.
#[derive(Debug, Clone)]
pub(crate) struct Bind {
    pub name: String,
    pub value: Node,
    pub body: Node,
}

impl Node {
    pub(crate) fn new(at: u32, kind: Kind) -> Self {
        Self {
            at,
            depth: 1 + depth_below(&kind),
            ty: Type::Dyn,
            kind,
        }
    }

    pub(crate) fn ident(at: u32, name: &str) -> Self {
        let name = name.to_owned();
        let resolution = Resolution::Unresolved;
        Self::new(at, Kind::Ident(Ident { name, resolution }))
    }

    pub(crate) fn call(at: u32, function: &str, target: Option<Node>, args: Vec<Node>) -> Self {
        Self::new(
            at,
            Kind::Call(Box::new(Call {
                function: function.to_owned(),
                target,
                args,
                overloads: Vec::new(),
                regex: None,
            })),
        )
    }

    /// `a.b.c` as the text of a name, if it is nothing else.
    pub(crate) fn qualified_name(&self) -> Option<String> {
        match &self.kind {
            Kind::Ident(ident) => Some(ident.name.clone()),
            Kind::Select(select) if !select.test && !select.optional => {
                Some(format!("{}.{}", select.operand.qualified_name()?, select.field))
            }
            _ => None,
        }
    }

    /// A value that is known before the expression runs.
    pub(crate) fn is_constant(&self) -> bool {
        match &self.kind {
            Kind::Literal(_) => true,
            Kind::List(items) => items
                .iter()
                .all(|item| !item.optional && item.value.is_constant()),
            Kind::Map(entries) => entries
                .iter()
                .all(|entry| !entry.optional && entry.key.is_constant() && entry.value.is_constant()),
            _ => false,
        }
    }
}

impl Kind {
    pub(crate) fn parts(&self) -> Vec<&Node> {
        match self {
            Self::Literal(_) | Self::Ident(_) => Vec::new(),
            Self::Select(select) => vec![&select.operand],
            Self::Logic(_, terms) => terms.iter().collect(),
            Self::Conditional(parts) => parts.iter().collect(),
            Self::Call(call) => call.target.iter().chain(&call.args).collect(),
            Self::List(items) => items.iter().map(|item| &item.value).collect(),
            Self::Map(entries) => entries
                .iter()
                .flat_map(|entry| [&entry.key, &entry.value])
                .collect(),
            Self::Struct(made) => made.fields.iter().map(|field| &field.value).collect(),
            Self::Fold(fold) => [&fold.range, &fold.body]
                .into_iter()
                .chain(&fold.filter)
                .collect(),
            Self::Bind(bind) => vec![&bind.value, &bind.body],
        }
    }

    pub(crate) fn parts_mut(&mut self) -> Vec<&mut Node> {
        match self {
            Self::Literal(_) | Self::Ident(_) => Vec::new(),
            Self::Select(select) => vec![&mut select.operand],
            Self::Logic(_, terms) => terms.iter_mut().collect(),
            Self::Conditional(parts) => parts.iter_mut().collect(),
            Self::Call(call) => call.target.iter_mut().chain(&mut call.args).collect(),
            Self::List(items) => items.iter_mut().map(|item| &mut item.value).collect(),
            Self::Map(entries) => {
                let pairs = entries
                    .iter_mut()
                    .flat_map(|entry| [&mut entry.key, &mut entry.value]);
                pairs.collect()
            }
            Self::Struct(made) => made.fields.iter_mut().map(|field| &mut field.value).collect(),
            Self::Fold(fold) => {
                let fold = &mut **fold;
                let parts = [&mut fold.range, &mut fold.body].into_iter();
                parts.chain(&mut fold.filter).collect()
            }
            Self::Bind(bind) => {
                let bind = &mut **bind;
                vec![&mut bind.value, &mut bind.body]
            }
        }
    }
}

fn depth_below(kind: &Kind) -> u16 {
    kind.parts().into_iter().map(|node| node.depth).max().unwrap_or(0)
}
