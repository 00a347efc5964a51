//! Parses the usual body of a request in one pass.
//! A caller's slower parser explains what is unusual about the others.

use crate::value::map::Members;
use crate::value::scan;
use crate::{Map, Value};

/// This is below the limit of every other parser.
const MAX_LEVEL: usize = 64;

/// Parses a whole text whose root has the type `root`.
/// `below` returns the type of a named member, or that of a list's items, or `None` to give up.
///
/// The result is also `None` unless the text is compact JSON of at most 64 levels, without repeated members.
/// One space may precede a name or a value, as Python writes it.
pub fn parse_guided<T: Copy>(
    text: &str,
    root: T,
    below: impl Fn(T, Option<&str>) -> Option<T>,
) -> Option<Value> {
    // Go's encoder ends a text with a line break.
    let text = text.strip_suffix('\n').unwrap_or(text);
    let mut parser = Parser { text, at: 0 };
    let value = parser.value(root, &below, 0)?;
    (parser.at == text.len()).then_some(value)
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
}

impl Parser<'_> {
    /// Passes over the next byte if it is this one.
    #[inline(always)]
    fn skip(&mut self, byte: u8) -> bool {
        let is_next = self.text.as_bytes().get(self.at) == Some(&byte);
        if is_next {
            self.at += 1;
        }
        is_next
    }

    fn value<T: Copy, F: Fn(T, Option<&str>) -> Option<T>>(
        &mut self,
        ty: T,
        below: &F,
        level: usize,
    ) -> Option<Value> {
        self.skip(b' ');
        if self.skip(b'"') {
            return self.string().map(Value::String);
        }
        if level < MAX_LEVEL && self.skip(b'{') {
            if self.skip(b'}') {
                return Some(Value::Object(Map::new()));
            }
            let mut members = Members::new();
            loop {
                self.skip(b' ');
                self.skip(b'"').then_some(())?;
                let name = self.string()?;
                self.skip(b':').then_some(())?;
                let value = self.value(below(ty, Some(name.as_str()))?, below, level + 1)?;
                if members.insert(name, value).is_some() {
                    return None;
                }
                if !self.skip(b',') {
                    return self.skip(b'}').then(|| Value::Object(Map::built(members)));
                }
            }
        }
        if level < MAX_LEVEL && self.skip(b'[') {
            if self.skip(b']') {
                return Some(Value::Array(Vec::new()));
            }
            let item = below(ty, None)?;
            let mut items = Vec::with_capacity(4);
            while items.is_empty() || self.skip(b',') {
                items.push(self.value(item, below, level + 1)?);
            }
            return self.skip(b']').then_some(Value::Array(items));
        }
        let (value, end) = scan::scalar(self.text, self.at)?;
        self.at = end;
        Some(value)
    }

    /// Reads the string whose first quote has been passed.
    #[inline(always)]
    fn string(&mut self) -> Option<String> {
        let text = self.text;
        let start = self.at;
        let special = scan::first_special(text.as_bytes(), start);
        self.at = special;
        if self.skip(b'"') {
            return text.get(start..special).map(str::to_owned);
        }
        self.at = scan::escaped_string(text.as_bytes(), special)?.0;
        serde_json::from_str(text.get(start - 1..self.at)?).ok()
    }
}
