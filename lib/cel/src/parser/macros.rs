//! Expands macros: `has`, the comprehensions, `cel.bind`, `optMap`, `optFlatMap` and `sortBy`.

use crate::ast::{Bind, Fold, FoldKind, Kind, Node};
use crate::error::Issue;

/// Builds the node for `name(args)`, expanding it if it is a macro.
pub(super) fn global(at: u32, name: &str, mut args: Vec<Node>) -> Result<Node, Issue> {
    if name != "has" || args.len() != 1 {
        return Ok(Node::call(at, name, None, args));
    }
    let mut node = args.remove(0);
    match &mut node.kind {
        Kind::Select(select) if !select.optional => select.test = true,
        _ => return Err(Issue::new(node.at, "invalid argument to has() macro")),
    }
    Ok(node)
}

/// Builds the node for `target.name(args)`, expanding it if it is a macro.
pub(super) fn member(at: u32, name: &str, target: Node, mut args: Vec<Node>) -> Result<Node, Issue> {
    let count = args.len();
    if name == "bind" && count == 3 && matches!(&target.kind, Kind::Ident(ident) if ident.name == "cel") {
        let body = args.remove(2);
        let value = args.remove(1);
        let name = simple_name(&args[0], "cel.bind() variable names must be simple identifiers")?;
        let written = Bind {
            is_written: true,
            name,
            value,
            body,
        };
        return Ok(Node::new(at, Kind::Bind(Box::new(written))));
    }
    let kind = match (name, count) {
        ("all", 2 | 3) => FoldKind::All,
        ("exists", 2 | 3) => FoldKind::Exists,
        ("exists_one" | "existsOne", 2 | 3) => FoldKind::ExistsOne,
        ("filter", 2) => FoldKind::Filter,
        ("map", 2 | 3) | ("transformList", 3 | 4) => FoldKind::List,
        ("transformMap", 3 | 4) => FoldKind::Map,
        ("transformMapEntry", 3 | 4) => FoldKind::MapEntry,
        ("optMap" | "optFlatMap", 2) => return opt_map(at, name, target, args),
        ("sortBy", 2) => return sort_by(at, target, args),
        _ => return Ok(Node::call(at, name, Some(target), args)),
    };
    let variable = simple_name(&args[0], "argument must be a simple name")?;
    let two = name.starts_with("transform") || (count == 3 && name != "map");
    let second = if two {
        let second = simple_name(&args[1], "argument must be a simple name")?;
        if second == variable {
            return Err(Issue::new(
                args[1].at,
                format!("duplicate variable name: {second}"),
            ));
        }
        Some(second)
    } else {
        None
    };
    let body = args.remove(count - 1);
    let filter = args.into_iter().nth(1 + usize::from(two));
    Ok(Node::new(
        at,
        Kind::Fold(Box::new(Fold {
            kind,
            range: target,
            variable,
            second,
            filter,
            body,
        })),
    ))
}

fn simple_name(node: &Node, otherwise: &str) -> Result<String, Issue> {
    match &node.kind {
        Kind::Ident(ident) => Ok(ident.name.clone()),
        _ => Err(Issue::new(node.at, otherwise)),
    }
}

fn bind(at: u32, name: &str, value: Node, body: Node) -> Node {
    let name = name.to_owned();
    Node::new(
        at,
        Kind::Bind(Box::new(Bind {
            is_written: false,
            name,
            value,
            body,
        })),
    )
}

/// Expands `optMap` and `optFlatMap`. `optMap` becomes
/// `target.hasValue() ? optional.of(body) : optional.none()`.
fn opt_map(at: u32, name: &str, target: Node, mut args: Vec<Node>) -> Result<Node, Issue> {
    const TARGET: &str = "@optional";
    let body = args.remove(1);
    let message = format!("{name}() variable name must be a simple identifier");
    let variable = simple_name(&args[0], &message)?;
    let optional = |function: &str, args| Node::call(at, function, Some(Node::ident(at, "optional")), args);
    let call = |function: &str| Node::call(at, function, Some(Node::ident(at, TARGET)), Vec::new());
    let mut mapped = bind(at, &variable, call("value"), body);
    if name == "optMap" {
        mapped = optional("of", vec![mapped]);
    }
    let choice = Kind::Conditional(Box::new([call("hasValue"), mapped, optional("none", Vec::new())]));
    Ok(bind(at, TARGET, target, Node::new(at, choice)))
}

/// Expands `sortBy`: computes a sort key for each item, and sorts the list by those keys.
fn sort_by(at: u32, target: Node, mut args: Vec<Node>) -> Result<Node, Issue> {
    const INPUT: &str = "@__sortBy_input__";
    let body = args.remove(1);
    let variable = simple_name(&args[0], "argument must be a simple name")?;
    let keys = Node::new(
        at,
        Kind::Fold(Box::new(Fold {
            kind: FoldKind::List,
            range: Node::ident(at, INPUT),
            variable,
            second: None,
            filter: None,
            body,
        })),
    );
    let sorted = Node::call(
        at,
        "@sortByAssociatedKeys",
        Some(Node::ident(at, INPUT)),
        vec![keys],
    );
    Ok(bind(at, INPUT, target, sorted))
}
