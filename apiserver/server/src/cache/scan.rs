//! Reads parts of a JSON text, and checks the rest without building a tree.
//!
//! Whatever is accepted here is also accepted by `kubeschema::json::parse`. The reverse doesn't hold for very deep
//! texts, so a caller that gets `None` asks that parser.

use crate::ledger::Items;
use serde_json::{Map, Value};

/// Below the limit of `kubeschema::json::parse`.
const MAX_DEPTH: usize = 150;

/// The parts of an object that a reader needs.
#[derive(Debug, Default)]
pub(crate) struct Outline {
    is_whole: bool,
    members: Vec<(String, Outline)>,
}

impl Outline {
    /// Keeps everything below these dotted paths. A path applies to each item of a list on its way.
    pub(crate) fn new<'a>(paths: impl IntoIterator<Item = &'a str>) -> Self {
        let mut outline = Self::default();
        for path in paths {
            outline.reach(path.split('.')).is_whole = true;
        }
        outline
    }

    /// Keeps the values along `path`, but not their other members.
    pub(super) fn reach<'a>(&mut self, path: impl IntoIterator<Item = &'a str>) -> &mut Self {
        path.into_iter().fold(self, |outline, name| {
            let known = outline.members.iter().position(|(known, _)| known == name);
            let index = known.unwrap_or_else(|| {
                outline.members.push((name.to_owned(), Self::default()));
                outline.members.len() - 1
            });
            &mut outline.members[index].1
        })
    }

    pub(super) fn member(&self, name: &str) -> Option<&Self> {
        let found = self.members.iter().find(|(known, _)| known == name);
        found.map(|(_, outline)| outline)
    }
}

/// A position in a JSON text. Each method reads one value, and returns `None` if it is malformed.
pub(super) struct Scanner<'a> {
    text: &'a str,
    at: usize,
    depth: usize,
    max_depth: usize,
    /// What has been read so far.
    pub seen: Items,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(text: &'a [u8]) -> Option<Self> {
        Some(Self {
            text: std::str::from_utf8(text).ok()?,
            at: 0,
            depth: 0,
            seen: Items::default(),
            max_depth: MAX_DEPTH,
        })
    }

    /// Like [`Self::new`], for a text that `kubeschema::json::parse` has accepted, and whose depth is thus bounded.
    pub(super) fn of_parsed(text: &'a [u8]) -> Option<Self> {
        let max_depth = usize::MAX;
        Self::new(text).map(|scanner| Self { max_depth, ..scanner })
    }

    pub(super) fn position(&self) -> usize {
        self.at
    }

    /// Skips white space and returns the next byte.
    pub(super) fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.text.as_bytes().get(self.at)? {
                b' ' | b'\n' | b'\r' | b'\t' => self.at += 1,
                byte => return Some(byte),
            }
        }
    }

    fn take(&mut self, byte: u8) -> Option<()> {
        (self.peek()? == byte).then(|| self.at += 1)
    }

    /// Calls `read` for each member of an object, with its name as written and the position after the `{` or `,` before
    /// it. `read` must read the member's value.
    pub(super) fn members(
        &mut self,
        mut read: impl FnMut(&mut Self, &'a str, usize) -> Option<()>,
    ) -> Option<()> {
        self.sequence(b'{', b'}', |scanner, start| {
            let name = scanner.string()?;
            scanner.take(b':')?;
            scanner.peek()?;
            read(scanner, name, start)
        })
    }

    pub(super) fn items(&mut self, mut read: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.sequence(b'[', b']', |scanner, _| read(scanner))
    }

    fn sequence(
        &mut self,
        open: u8,
        close: u8,
        mut read: impl FnMut(&mut Self, usize) -> Option<()>,
    ) -> Option<()> {
        self.take(open)?;
        self.seen.objects += u64::from(open == b'{');
        let mut start = self.at;
        if self.take(close).is_some() {
            return Some(());
        }
        if self.depth == self.max_depth {
            return None;
        }
        self.depth += 1;
        loop {
            self.seen.values += 1;
            read(self, start)?;
            if self.take(b',').is_none() {
                self.depth -= 1;
                return self.take(close);
            }
            start = self.at;
        }
    }

    /// Returns the text between the quotes, with its escapes.
    fn string(&mut self) -> Option<&'a str> {
        self.take(b'"')?;
        let (text, start) = (self.text, self.at);
        let (bytes, mut end, mut is_simple) = (text.as_bytes(), start, true);
        loop {
            end += plain_prefix(bytes.get(end..)?);
            match *bytes.get(end)? {
                b'"' => break,
                b'\\' => {
                    is_simple &= matches!(*bytes.get(end + 1)?, b'"' | b'\\' | b'n' | b't');
                    end += 2;
                }
                _ => return None,
            }
        }
        self.at = end + 1;
        if !is_simple {
            kubeschema::json::parse(&bytes[start - 1..=end]).ok()?;
        }
        text.get(start..end)
    }

    /// Checks a value and returns its text.
    pub(super) fn skip(&mut self) -> Option<&'a [u8]> {
        let first = self.peek()?;
        let (bytes, start) = (self.text.as_bytes(), self.at);
        match first {
            b'"' => self.string().map(drop)?,
            b'{' => self.members(|scanner, _, _| scanner.skip().map(drop))?,
            b'[' => self.items(|scanner| scanner.skip().map(drop))?,
            _ => {
                let rest = bytes[start..].iter();
                self.at += rest
                    .take_while(|byte| !matches!(byte, b',' | b'}' | b']'))
                    .count();
                kubeschema::json::parse(&bytes[start..self.at]).ok()?;
            }
        }
        Some(&bytes[start..self.at])
    }

    /// Parses the parts of a value that `outline` names.
    pub(super) fn value(&mut self, outline: &Outline) -> Option<Value> {
        match self.peek()? {
            b'{' if !outline.is_whole => {
                let mut map = Map::new();
                self.members(|scanner, name, _| scanner.member(outline, name, &mut map))?;
                Some(Value::Object(map))
            }
            b'[' if !outline.is_whole => {
                let mut items = Vec::new();
                self.items(|scanner| scanner.value(outline).map(|item| items.push(item)))?;
                Some(Value::Array(items))
            }
            _ => kubeschema::json::parse(self.skip()?).ok(),
        }
    }

    /// Reads the value of the member `name`, and adds it to `map` if `outline` names it.
    pub(super) fn member(
        &mut self,
        outline: &Outline,
        name: &str,
        map: &mut Map<String, Value>,
    ) -> Option<()> {
        match outline.member(name) {
            Some(below) => map.insert(name.to_owned(), self.value(below)?),
            None => self.skip().map(|_| None)?,
        };
        Some(())
    }
}

/// Counts the bytes before the first quote, backslash or control character. It tests eight bytes at a time.
fn plain_prefix(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 255;
    // Sets the high bit of the first byte that is less than `limit`, and of no earlier byte.
    let less = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word & (ONES << 7);
    let mut rest = bytes;
    while let Some((word, after)) = rest.split_first_chunk::<8>() {
        let word = u64::from_le_bytes(*word);
        let equal = |byte: u8| less(word ^ (ONES * u64::from(byte)), 1);
        let found = equal(b'"') | equal(b'\\') | less(word, b' ');
        if found != 0 {
            return bytes.len() - rest.len() + found.trailing_zeros() as usize / 8;
        }
        rest = after;
    }
    let plain = rest
        .iter()
        .take_while(|byte| !matches!(byte, b'"' | b'\\' | ..b' '));
    bytes.len() - rest.len() + plain.count()
}

#[cfg(test)]
mod tests {
    use super::{Outline, Scanner};
    use serde_json::json;

    const TEXT: &str =
        r#"{"a":[{"b":{"c":1,"d":"\u00e9\"é"},"e":-1.5e3}, {"b":null}],"a longer name":true,"f":{}}"#;

    fn accepts(text: &[u8]) -> bool {
        Scanner::new(text).is_some_and(|mut scanner| scanner.skip().is_some() && scanner.peek().is_none())
    }

    #[test]
    fn only_the_outlined_parts_are_parsed() {
        let mut scanner = Scanner::new(TEXT.as_bytes()).unwrap();
        let expected = json!({"a": [{"b": {"c": 1, "d": "é\"é"}}, {"b": null}], "f": {}});
        assert_eq!(scanner.value(&Outline::new(["a.b", "f.g", "h"])), Some(expected));
    }

    #[test]
    fn the_scanner_and_the_parser_agree_on_every_change_of_one_byte() {
        for at in 0..TEXT.len() {
            assert!(!accepts(&TEXT.as_bytes()[..at]));
            for byte in 0..=u8::MAX {
                let mut text = TEXT.as_bytes().to_vec();
                text[at] = byte;
                let is_json = kubeschema::json::parse(&text).is_ok();
                assert_eq!(accepts(&text), is_json, "{}", String::from_utf8_lossy(&text));
            }
        }
        for text in [r#"["\ud800"]"#, "[1e999]", &"[".repeat(100_000)] {
            assert!(!accepts(text.as_bytes()));
        }
    }
}
