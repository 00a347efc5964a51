//! The syntax tree, which the parser builds, the checker annotates and the interpreter evaluates.

use crate::library::Overload;
use crate::pattern::Pattern;
use crate::types::Type;

/// An expression with its source position and its type.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    /// The character offset in the source, for error messages.
    pub at: u32,
    /// The height of this subtree. It is limited, because all traversals are recursive.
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
    /// A chain of `&&` if the flag is true, otherwise a chain of `||`.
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

/// What the checker has resolved an identifier to.
#[derive(Debug, Clone)]
pub(crate) enum Resolution {
    Unresolved,
    /// A variable bound by a macro, as an index into the local scope.
    Local(usize),
    /// A variable declared in the environment.
    Variable,
    /// A composited variable, `variables.NAME`, whose value is another expression.
    Computed(usize),
    /// The name of a type.
    Type(Type),
}

#[derive(Debug, Clone)]
pub(crate) struct Select {
    pub operand: Node,
    pub field: String,
    /// True for the presence test `has(a.b)`.
    pub test: bool,
    /// True for the optional selection `a.?b`.
    pub optional: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub function: String,
    pub target: Option<Node>,
    pub args: Vec<Node>,
    /// The overloads that match the argument types. There may be several if a type is only known at run time.
    pub overloads: Vec<&'static Overload>,
    /// The precompiled regular expression, if the pattern argument is a literal.
    pub regex: Option<Pattern>,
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

/// A comprehension: a macro that iterates over a list or map.
#[derive(Debug, Clone)]
pub(crate) struct Fold {
    pub kind: FoldKind,
    pub range: Node,
    /// The loop variable. Without a `second` variable, it is bound to each item of a list or each
    /// key of a map.
    pub variable: String,
    /// The optional second loop variable, which is bound to the value. `variable` is then the index or key.
    pub second: Option<String>,
    pub filter: Option<Node>,
    pub body: Node,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FoldKind {
    All,
    Exists,
    ExistsOne,
    /// `filter`: keeps the items for which `body` is true.
    Filter,
    /// `map` and `transformList`: builds a list from the values of `body`.
    List,
    /// `transformMap`: keeps the keys, with `body` as the values.
    Map,
    /// `transformMapEntry`: `body` returns a map, whose entries are added to the result.
    MapEntry,
}

/// Binds a name to a value within `body`. `cel.bind`, `optMap`, `optFlatMap` and `sortBy` expand to this.
#[derive(Debug, Clone)]
pub(crate) struct Bind {
    /// Whether the source has `cel.bind`, and not one of the other macros.
    pub is_written: bool,
    pub name: String,
    pub value: Node,
    pub body: Node,
}

impl Node {
    pub(crate) fn new(at: u32, kind: Kind) -> Self {
        Self {
            at,
            depth: 1 + kind.parts().iter().map(|node| node.depth).max().unwrap_or(0),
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

    /// Returns the dotted name, such as `a.b.c`, if the expression consists only of an identifier
    /// and field selections.
    pub(crate) fn qualified_name(&self) -> Option<String> {
        match &self.kind {
            Kind::Ident(ident) => Some(ident.name.clone()),
            Kind::Select(select) if !select.test && !select.optional => {
                Some(format!("{}.{}", select.operand.qualified_name()?, select.field))
            }
            _ => None,
        }
    }

    /// Whether the expression consists only of literals.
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
                let parts = [&mut fold.range, &mut fold.body].into_iter();
                parts.chain(&mut fold.filter).collect()
            }
            Self::Bind(bind) => vec![&mut bind.value, &mut bind.body],
        }
    }
}
