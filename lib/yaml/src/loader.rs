//! Builds the tree of a document from the parser's events, with limits on depth and alias expansion.

use crate::{Content, Document, Error, Map, Node, Scalar};
use granit_parser::{Event, ScanError, Span};
use std::collections::{BTreeMap, BTreeSet};

/// The deepest nesting, with aliases expanded. JSON has the same limit.
const MAX_DEPTH: usize = 128;
/// The maximum number of values that all aliases and merges of a document may copy.
const MAX_COPIED_VALUES: usize = 100_000;
/// The maximum number of bytes that aliases and merges may copy.
/// This is the size of the largest request body.
const MAX_COPIED_BYTES: usize = 3 << 20;
/// The maximum number of duplicate keys that are reported.
const MAX_REPEATED_KEYS: usize = 100;

pub(crate) enum Failure {
    Syntax(ScanError),
    Content(Error),
}

pub(crate) fn load(text: &str) -> Result<Document, Failure> {
    let mut loader = Loader::default();
    #[allow(clippy::disallowed_types, reason = "this is the one reader")]
    let mut events = granit_parser::Parser::new_from_str(text);
    let mut root = Node {
        line: 1,
        content: Content::Scalar(Scalar::null()),
    };
    for event in &mut events {
        let (event, span) = event.map_err(Failure::Syntax)?;
        let line = span.start.line();
        let step = loader.event(event, line).map_err(|error| error.at(line, ""));
        if let Some(complete) = step.map_err(Failure::Content)? {
            root = complete;
            break;
        }
    }
    Ok(Document {
        root,
        repeated_keys: loader.repeated_keys,
        unread_line: events.find_map(line_of_content),
    })
}

/// Returns the line number of a parser event, or `None` for the events that even an empty document produces.
fn line_of_content(event: Result<(Event<'_>, Span), ScanError>) -> Option<usize> {
    match event {
        Ok((Event::Scalar { value, .. }, _)) if matches!(&*value, "" | "~") => None,
        Ok((event, span)) => event.is_node().then(|| span.start.line()),
        Err(error) => Some(error.marker().line()),
    }
}

#[derive(Default)]
struct Loader {
    open: Vec<Open>,
    anchors: BTreeMap<usize, (Node, Size)>,
    repeated_keys: Vec<Error>,
    copied: Size,
}

/// The size of a node with its aliases expanded.
#[derive(Clone, Copy, Default)]
struct Size {
    values: usize,
    bytes: usize,
    depth: usize,
}

/// A list or a map whose end hasn't been parsed yet.
struct Open {
    anchor: usize,
    line: usize,
    size: Size,
    /// The child nodes so far. In a map, keys and values alternate.
    children: Vec<Node>,
    /// The keys parsed so far, or `None` if this is a list.
    keys: Option<BTreeSet<String>>,
}

impl Loader {
    /// Processes one parser event. Returns the root once it is complete.
    fn event(&mut self, event: Event<'_>, line: usize) -> Result<Option<Node>, Error> {
        let (node, size, anchor) = match event {
            Event::Scalar {
                value,
                style,
                anchor_id,
                tag,
                ..
            } => {
                let scalar = Scalar::resolve(&value, style, tag.as_deref())?;
                let size = Size {
                    values: 1,
                    bytes: scalar.text().len(),
                    depth: 0,
                };
                let content = Content::Scalar(scalar);
                (Node { line, content }, size, anchor_id)
            }
            Event::Alias { anchor_id, .. } => {
                let anchored = self.anchors.get(&anchor_id).cloned();
                let (node, size) = anchored.ok_or_else(|| Error::new("an anchor contains itself"))?;
                self.check_depth(size.depth)?;
                self.count_copy(size)?;
                (Node { line, ..node }, size, 0)
            }
            Event::SequenceStart { anchor_id, .. } | Event::MappingStart { anchor_id, .. } => {
                self.check_depth(1)?;
                self.open.push(Open {
                    anchor: anchor_id,
                    line,
                    size: Size {
                        values: 1,
                        bytes: 0,
                        depth: 1,
                    },
                    children: Vec::new(),
                    keys: matches!(event, Event::MappingStart { .. }).then(BTreeSet::new),
                });
                return Ok(None);
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let open = self
                    .open
                    .pop()
                    .ok_or_else(|| Error::new("no list or map is open"))?;
                let content = match open.keys {
                    Some(_) => Content::Map(self.map(open.children)?),
                    None => Content::List(open.children.into()),
                };
                let line = open.line;
                (Node { line, content }, open.size, open.anchor)
            }
            _ => return Ok(None),
        };
        if anchor != 0 {
            self.anchors.insert(anchor, (node.clone(), size));
        }
        Ok(self.attach(node, size))
    }

    /// Adds a node to its parent, or returns it if it is the root.
    fn attach(&mut self, node: Node, mut size: Size) -> Option<Node> {
        let Some(parent) = self.open.last_mut() else {
            return Some(node);
        };
        if let Some(keys) = &mut parent.keys {
            if parent.children.len().is_multiple_of(2) {
                // A key adds to the size in bytes, but not to the number of values.
                size.values = 0;
            } else if let Some(key) = parent.children.last().and_then(Node::as_scalar)
                && !key.is_merge()
                && !keys.insert(key.to_key())
                && self.repeated_keys.len() < MAX_REPEATED_KEYS
            {
                let error = Error::new(format_args!("key {} already set in map", key.to_quoted_key()));
                self.repeated_keys.push(error.at(node.line, ""));
            }
        }
        parent.size.include(size);
        parent.children.push(node);
        None
    }

    fn map(&mut self, children: Vec<Node>) -> Result<Map, Error> {
        let mut entries = Vec::with_capacity(children.len() / 2);
        let mut children = children.into_iter();
        while let (Some(key), Some(value)) = (children.next(), children.next()) {
            match key.content {
                Content::Scalar(key) if key.is_merge() => self.merge(&value, &mut entries)?,
                Content::Scalar(key) => entries.push((key, value)),
                _ => return Err(Error::new("a key is a map or a list").at(key.line, "")),
            }
        }
        Ok(Map(entries.into()))
    }

    /// Appends the entries that the merge key `<<` refers to. If `value` is a list of maps, earlier maps take
    /// precedence.
    fn merge(&mut self, value: &Node, entries: &mut Vec<(Scalar, Node)>) -> Result<(), Error> {
        let sources = match &value.content {
            Content::List(sources) => sources,
            _ => std::slice::from_ref(value),
        };
        for source in sources.iter().rev() {
            let Content::Map(Map(merged)) = &source.content else {
                let error = Error::new("map merge requires map or sequence of maps as the value");
                return Err(error.at(source.line, ""));
            };
            // Merged entries count towards the limit, because nested merges copy them even without an alias.
            self.count_copy(Size {
                values: merged.len(),
                ..Size::default()
            })?;
            entries.extend_from_slice(merged);
        }
        Ok(())
    }

    fn check_depth(&self, added: usize) -> Result<(), Error> {
        if self.open.len() + added > MAX_DEPTH {
            return Err(Error::new(format_args!("exceeded max depth of {MAX_DEPTH}")));
        }
        Ok(())
    }

    fn count_copy(&mut self, size: Size) -> Result<(), Error> {
        self.copied.include(size);
        if self.copied.values > MAX_COPIED_VALUES || self.copied.bytes > MAX_COPIED_BYTES {
            return Err(Error::new(format_args!(
                "document contains excessive aliasing: more than {MAX_COPIED_VALUES} values or {MAX_COPIED_BYTES} bytes"
            )));
        }
        Ok(())
    }
}

impl Size {
    fn include(&mut self, child: Self) {
        self.values = self.values.saturating_add(child.values);
        self.bytes = self.bytes.saturating_add(child.bytes);
        self.depth = self.depth.max(child.depth + 1);
    }
}
