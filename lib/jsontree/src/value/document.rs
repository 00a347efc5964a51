//! Parses one level of an object in a text that [`crate::value::scan`] has checked.

use crate::value::map::Members;
use crate::value::scan::{self, Known, Span};
use crate::{Map, Size, Value};
use std::borrow::Cow;
use std::ops::Range;
use triomphe::Arc;

const CHECKED: &str = "the text has been checked";
/// An outline has no shorter object.
const MIN_OUTLINED_BYTES: usize = 256;
const MAX_OUTLINED_OBJECTS: usize = 24;

struct Document {
    /// An `Arc<str>` would copy the `String` that it is made from.
    text: Arc<String>,
    /// If an object is missing, so are those in it. It is scanned when the object around it is parsed.
    spans: Vec<Span>,
}

impl Document {
    /// Returns the spans that an outline has, with their indexes.
    fn largest(&self) -> impl Iterator<Item = (usize, &Span)> {
        let least = MIN_OUTLINED_BYTES.max(self.text.len() / 16);
        let spans = self.spans.iter().enumerate();
        let large = spans.filter(move |(_, span)| (span.end - span.start) as usize >= least);
        large.take(MAX_OUTLINED_OBJECTS)
    }
}

/// An object in a document. It keeps the whole document alive.
#[derive(Clone)]
pub(crate) struct Source {
    document: Arc<Document>,
    index: usize,
}

/// Returns the root of `text`, or `None` unless that is compact JSON.
pub(crate) fn root(text: &str, previous: &Value) -> Option<Value> {
    let mut known = Vec::new();
    if let Some(Source { document, .. }) = previous.as_object().and_then(Map::source) {
        known.extend(document.largest().map(|(index, span)| Known {
            text: &document.text[span.start as usize..span.end as usize],
            spans: &document.spans[index..span.next as usize],
        }));
    }
    let (spans, end) = scan::spans(text, 0, text.len(), &known)?;
    (end == text.len()).then(|| checked_root(text.to_owned(), spans))
}

pub(super) fn checked_root(text: String, spans: Vec<Span>) -> Value {
    let text = Arc::new(text);
    let document = Arc::new(Document { text, spans });
    let mut reader = Reader {
        document: &document,
        at: 0,
        next_span: 0,
    };
    reader.value()
}

/// The positions and sizes of the largest objects in a checked text, in at most 240 bytes.
/// With it, the text is read again without a pass over the whole. It is empty for a text of 64 KiB or more.
#[derive(Debug)]
pub struct Outline(Box<[[u16; 5]]>);

impl Outline {
    /// Outlines the text of `root`, as it is once a scalar member and its comma have been inserted at
    /// `member`. Returns `None` unless `root` is an unedited object that
    /// [`parse_lazily`](crate::parse_lazily) has returned.
    pub fn with_member(root: &Value, member: Range<usize>) -> Option<Self> {
        let source = root.as_object()?.source()?;
        if source.span().start > 0 {
            return None;
        }
        let moved = |at: usize| if at < member.start { at } else { at + member.len() };
        let short = |number: usize| u16::try_from(number).ok();
        let packed = source.document.largest().map(|(_, span)| {
            let start = span.start as usize;
            let end = span.end as usize;
            let has_member = start < member.start && member.start < end;
            Some([
                short(moved(start))?,
                short(moved(end))?,
                short(span.objects as usize)?,
                short(span.values as usize + usize::from(has_member))?,
                short(span.depth as usize)?,
            ])
        });
        let packed: Vec<[u16; 5]> = packed.collect::<Option<_>>().unwrap_or_default();
        // Shrinking the vector might keep its larger allocation.
        Some(Self(packed.as_slice().into()))
    }

    /// Returns what [`parse_lazily`](crate::parse_lazily) does.
    /// `text` must be the outlined one, or reading it may panic.
    pub fn parse(&self, text: String) -> Value {
        let spans = self.0.iter().map(|&[start, end, objects, values, depth]| Span {
            start: start.into(),
            end: end.into(),
            next: self.0.partition_point(|other| other[0] < end) as u32,
            objects: objects.into(),
            values: values.into(),
            depth: depth.into(),
        });
        checked_root(text, spans.collect())
    }
}

impl Source {
    pub(crate) fn span(&self) -> Range<usize> {
        let span = &self.document.spans[self.index];
        span.start as usize..span.end as usize
    }

    pub(crate) fn text(&self) -> &str {
        &self.document.text[self.span()]
    }

    pub(crate) fn size(&self) -> Size {
        let span = &self.document.spans[self.index];
        Size {
            bytes: self.span().len(),
            objects: span.objects as usize,
            values: span.values as usize,
            depth: span.depth as usize,
        }
    }

    pub(crate) fn members(&self) -> Members {
        let values = self.document.spans[self.index].values as usize;
        let mut list = Vec::with_capacity(values.min(8));
        self.read(|reader| list.push((reader.name().into_owned(), reader.value())));
        Members::from_list(list)
    }

    pub(crate) fn span_of(&self, wanted: &str) -> Option<Range<usize>> {
        let mut found = None;
        self.read(|reader| {
            let start = reader.at;
            let is_wanted = reader.name() == wanted;
            reader.skip();
            if is_wanted {
                found = Some(start..reader.at);
            }
        });
        found
    }

    /// `member` must pass over one name and its value.
    fn read(&self, mut member: impl FnMut(&mut Reader<'_>)) {
        let span = self.span();
        let mut reader = Reader {
            document: &self.document,
            at: span.start + 1,
            next_span: self.index + 1,
        };
        while reader.at < span.end {
            member(&mut reader);
            reader.at += ",".len();
        }
    }
}

struct Reader<'a> {
    document: &'a Arc<Document>,
    at: usize,
    /// The first span from `at` on.
    next_span: usize,
}

impl<'a> Reader<'a> {
    #[inline(always)]
    fn name(&mut self) -> Cow<'a, str> {
        let name = self.string();
        self.at += ":".len();
        name
    }

    /// Passes over a value without building it.
    fn skip(&mut self) {
        let bytes = self.document.text.as_bytes();
        match bytes[self.at..] {
            [b'"', ..] => drop(self.string()),
            [b'{', b'"', ..] => drop(self.object()),
            [b'[', first, ..] if first != b']' => {
                while bytes[self.at] != b']' {
                    self.at += 1;
                    self.skip();
                }
                self.at += 1;
            }
            _ => drop(self.value()),
        }
    }

    fn value(&mut self) -> Value {
        let text = self.document.text.as_str();
        match text.as_bytes()[self.at..] {
            [b'"', ..] => Value::String(self.string().into_owned()),
            [b'{', b'}', ..] => {
                self.at += 2;
                Value::Object(Map::new())
            }
            [b'{', ..] => Value::Object(Map::lazy(self.object())),
            [b'[', b']', ..] => {
                self.at += 2;
                Value::Array(Vec::new())
            }
            [b'[', ..] => {
                let mut items = Vec::with_capacity(4);
                while items.is_empty() || text.as_bytes()[self.at] == b',' {
                    self.at += 1;
                    items.push(self.value());
                }
                self.at += 1;
                Value::Array(items)
            }
            _ => {
                let (value, end) = scan::scalar(text, self.at).expect(CHECKED);
                self.at = end;
                value
            }
        }
    }

    /// Passes over an object that has members.
    fn object(&mut self) -> Source {
        let document = self.document;
        let index = self.next_span;
        if let Some(span) = document.spans.get(index)
            && span.start as usize == self.at
        {
            (self.at, self.next_span) = (span.end as usize, span.next as usize);
            let document = Arc::clone(document);
            return Source { document, index };
        }
        let text = Arc::clone(&document.text);
        let (spans, end) = scan::spans(&text, self.at, MIN_OUTLINED_BYTES, &[]).expect(CHECKED);
        self.at = end;
        let document = Arc::new(Document { text, spans });
        Source { document, index: 0 }
    }

    #[inline(always)]
    fn string(&mut self) -> Cow<'a, str> {
        let text = self.document.text.as_str();
        let start = self.at;
        let special = scan::first_special(text.as_bytes(), start + 1);
        if text.as_bytes()[special] == b'"' {
            self.at = special + 1;
            return Cow::Borrowed(&text[start + 1..special]);
        }
        self.at = scan::escaped_string(text.as_bytes(), special).expect(CHECKED).0;
        Cow::Owned(serde_json::from_str::<String>(&text[start..self.at]).expect(CHECKED))
    }
}
