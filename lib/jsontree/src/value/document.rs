//! Parses one level of an object in a text that [`crate::value::scan`] has checked.

use crate::value::map::Members;
use crate::value::scan::{self, Span};
use crate::{Map, Size, Value};
use std::ops::Range;
use triomphe::Arc;

const CHECKED: &str = "the text has been checked";

struct Document {
    text: Box<str>,
    spans: Vec<Span>,
}

/// An object in a document. It keeps the whole document alive.
#[derive(Clone)]
pub(crate) struct Source {
    document: Arc<Document>,
    index: usize,
}

/// Returns the root of `text`, or `None` unless that is compact JSON.
pub(crate) fn root(text: &str) -> Option<Value> {
    let document = Arc::new(Document {
        spans: scan::spans(text)?,
        text: text.into(),
    });
    let mut reader = Reader {
        document: &document,
        at: 0,
        next_span: 0,
    };
    Some(reader.value())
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
        self.read(|name, value, _| list.push((name, value)));
        Members::from_list(list)
    }

    pub(crate) fn span_of(&self, wanted: &str) -> Option<Range<usize>> {
        let mut found = None;
        self.read(|name, _, span| {
            if name == wanted {
                found = Some(span);
            }
        });
        found
    }

    fn read(&self, mut member: impl FnMut(String, Value, Range<usize>)) {
        let span = self.span();
        let mut reader = Reader {
            document: &self.document,
            at: span.start + 1,
            next_span: self.index + 1,
        };
        while reader.at < span.end {
            let start = reader.at;
            let name = reader.string();
            reader.at += ":".len();
            let value = reader.value();
            member(name, value, start..reader.at);
            reader.at += ",".len();
        }
    }
}

struct Reader<'a> {
    document: &'a Arc<Document>,
    at: usize,
    /// The span of the next object that has members.
    next_span: usize,
}

impl Reader<'_> {
    fn value(&mut self) -> Value {
        let text = &*self.document.text;
        match text.as_bytes()[self.at..] {
            [b'"', ..] => Value::String(self.string()),
            [b'{', b'}', ..] => {
                self.at += 2;
                Value::Object(Map::new())
            }
            [b'{', ..] => {
                let (document, index) = (Arc::clone(self.document), self.next_span);
                let span = &document.spans[index];
                (self.at, self.next_span) = (span.end as usize, span.next as usize);
                Value::Object(Map::lazy(Source { document, index }))
            }
            [b'[', b']', ..] => {
                self.at += 2;
                Value::Array(Vec::new())
            }
            [b'[', ..] => {
                let mut items = Vec::new();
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

    fn string(&mut self) -> String {
        let (text, start) = (&*self.document.text, self.at);
        let special = scan::first_special(text.as_bytes(), start + 1);
        if text.as_bytes()[special] == b'"' {
            self.at = special + 1;
            return text[start + 1..special].to_owned();
        }
        self.at = scan::escaped_string(text.as_bytes(), special).expect(CHECKED).0;
        serde_json::from_str(&text[start..self.at]).expect(CHECKED)
    }
}
