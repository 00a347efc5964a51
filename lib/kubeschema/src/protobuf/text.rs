//! Reads compact JSON token by token, without building values.

use std::borrow::Cow;

/// A position in a compact JSON text. Its methods return `None` where the text has something else.
#[derive(Clone, Copy)]
pub(super) struct Text<'a> {
    rest: &'a [u8],
}

impl<'a> Text<'a> {
    pub(super) fn new(json: &'a [u8]) -> Self {
        Self { rest: json }
    }

    #[inline]
    pub(super) fn peek(self) -> Option<u8> {
        self.rest.first().copied()
    }

    /// Passes over `byte` if it comes next.
    #[inline]
    pub(super) fn take(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        if found {
            self.rest = &self.rest[1..];
        }
        found
    }

    /// Passes over `word` if it comes next.
    #[inline]
    pub(super) fn take_word(&mut self, word: &str) -> bool {
        let rest = self.rest.strip_prefix(word.as_bytes());
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Reads a string, and resolves its escapes.
    #[inline]
    pub(super) fn string(&mut self) -> Option<Cow<'a, [u8]>> {
        let inside = self.rest.strip_prefix(b"\"")?;
        let end = quote_or_escape(inside)?;
        if inside[end] == b'"' {
            self.rest = &inside[end + 1..];
            return Some(Cow::Borrowed(&inside[..end]));
        }
        let text: String = serde_json::from_slice(self.raw()?).ok()?;
        Some(Cow::Owned(text.into_bytes()))
    }

    /// Reads the name of a member, and its colon.
    #[inline]
    pub(super) fn name(&mut self) -> Option<Cow<'a, [u8]>> {
        let name = self.string()?;
        self.take(b':').then_some(name)
    }

    /// Passes over a value, and returns its text.
    pub(super) fn raw(&mut self) -> Option<&'a [u8]> {
        let text = self.rest;
        let (mut at, mut depth) = (0, 0_usize);
        loop {
            match text.get(at) {
                Some(b'"') => at = end_of_string(text, at + 1)?,
                Some(b'{' | b'[') => (at, depth) = (at + 1, depth + 1),
                Some(b',' | b'}' | b']') | None if depth == 0 => break,
                Some(b':') if depth == 0 => break,
                Some(b'}' | b']') => (at, depth) = (at + 1, depth - 1),
                Some(_) => at += 1,
                None => return None,
            }
        }
        let (value, rest) = text.split_at(at);
        self.rest = rest;
        (!value.is_empty()).then_some(value)
    }
}

/// Returns the position after the quote that ends the string whose content begins at `at`.
#[inline]
fn end_of_string(text: &[u8], mut at: usize) -> Option<usize> {
    loop {
        at += quote_or_escape(text.get(at..)?)?;
        if text[at] == b'"' {
            return Some(at + 1);
        }
        at += 2;
    }
}

/// Finds the first quote or backslash, eight bytes at a time. Most strings are too short to gain from SIMD.
#[inline]
fn quote_or_escape(text: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::MAX / 255;
    let (words, rest) = text.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let equal = |byte: u8| {
            let difference = word ^ (ONES * u64::from(byte));
            difference.wrapping_sub(ONES) & !difference & (ONES << 7)
        };
        let found = equal(b'"') | equal(b'\\');
        if found != 0 {
            return Some(index * 8 + found.trailing_zeros() as usize / 8);
        }
    }
    let found = rest.iter().position(|byte| matches!(byte, b'"' | b'\\'))?;
    Some(words.len() * 8 + found)
}

#[cfg(test)]
mod tests {
    use super::Text;

    #[test]
    fn a_value_ends_where_its_brackets_and_quotes_do() {
        for value in [r#"{"a":"}\"\\","b":[1,{}]}"#, r#""12345678\\""#, "-1.5e3", "[]"] {
            let json = format!("{value},7");
            assert_eq!(Text::new(json.as_bytes()).raw(), Some(value.as_bytes()));
        }
        for broken in ["", ",", r#"{"a":1"#, r#""a\"#, r#"["a]"#] {
            assert_eq!(Text::new(broken.as_bytes()).raw(), None, "{broken}");
        }
    }

    #[test]
    fn escapes_are_resolved_at_every_offset() {
        for length in 0..20 {
            let expected = format!("{}\"é\n", "a".repeat(length));
            let json = format!("{}:", serde_json::Value::from(&*expected));
            assert_eq!(
                Text::new(json.as_bytes()).name().as_deref(),
                Some(expected.as_bytes())
            );
        }
    }
}
