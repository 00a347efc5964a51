//! Checks a compact JSON text in one pass, and notes where its objects are.
//!
//! Whatever is accepted here, [`parse`](fn@crate::parse) accepts too.
//! The reverse holds for texts without white space.

use crate::Number;

/// The depth limit. It is enough for the deepest request body together with its `managedFields`.
pub(crate) const MAX_DEPTH: usize = 160;

/// Deeper objects aren't compared with known ones. A field set in `managedFields` has this level.
const MAX_KNOWN_LEVEL: usize = 4;

/// An object with at least one member.
#[derive(Clone, Copy, Default)]
pub(crate) struct Span {
    pub start: u32,
    pub end: u32,
    /// The index of the first span after this object.
    pub next: u32,
    // See `Size` for these three.
    pub objects: u32,
    pub values: u32,
    pub depth: u32,
}

/// An object of a text that has been checked before.
pub(crate) struct Known<'a> {
    pub text: &'a str,
    /// Its span and those within it.
    pub spans: &'a [Span],
}

/// Checks the value at `at`, which has about `length` bytes. Returns its spans in the order in which their
/// objects begin, and its end, or `None` unless it is compact JSON.
pub(crate) fn spans(text: &str, at: usize, length: usize, known: &[Known<'_>]) -> Option<(Vec<Span>, usize)> {
    // No count exceeds the length, so all fit too.
    u32::try_from(text.len()).ok()?;
    let mut scanner = Scanner {
        text,
        known,
        spans: Vec::with_capacity((length / 48).min(1024)),
        objects: 0,
        values: 0,
    };
    let (end, _) = scanner.value(at, 0)?;
    Some((scanner.spans, end))
}

struct Scanner<'a> {
    text: &'a str,
    known: &'a [Known<'a>],
    spans: Vec<Span>,
    objects: u32,
    values: u32,
}

impl Scanner<'_> {
    /// Checks the value at `at`, which lies within `level` others. Returns its end and its depth.
    #[inline(always)]
    fn value(&mut self, at: usize, level: usize) -> Option<(usize, u32)> {
        match *self.text.as_bytes().get(at)? {
            b'"' => Some((self.string(at)?, 0)),
            b'{' | b'[' if level == MAX_DEPTH => None,
            b'{' if self.is(at + 1, b'}') => {
                self.objects += 1;
                Some((at + 2, 1))
            }
            b'{' => self.object(at, level),
            b'[' => self.list(at, level),
            _ => Some((scalar(self.text, at)?.1, 0)),
        }
    }

    #[inline]
    fn is(&self, at: usize, byte: u8) -> bool {
        self.text.as_bytes().get(at) == Some(&byte)
    }

    /// Passes over the object at `start` if it is a known one, and takes its spans.
    #[inline(never)]
    fn known_object(&mut self, start: usize, level: usize) -> Option<(usize, u32)> {
        let known = self.known.iter().find(|known| {
            self.is(start + known.text.len() - 1, b'}')
                && self.text[start..].starts_with(known.text)
                && level + known.spans[0].depth as usize <= MAX_DEPTH
        })?;
        let whole = known.spans[0];
        let next = (self.spans.len() + known.spans.len()) as u32;
        self.spans.extend(known.spans.iter().map(|span| Span {
            start: span.start - whole.start + start as u32,
            end: span.end - whole.start + start as u32,
            next: next - (whole.next - span.next),
            ..*span
        }));
        self.objects += whole.objects;
        self.values += whole.values;
        Some((start + known.text.len(), whole.depth))
    }

    fn object(&mut self, start: usize, level: usize) -> Option<(usize, u32)> {
        if !self.known.is_empty()
            && level <= MAX_KNOWN_LEVEL
            && let Some(passed) = self.known_object(start, level)
        {
            return Some(passed);
        }
        let index = self.spans.len();
        let objects = self.objects;
        let values = self.values;
        self.spans.push(Span::default());
        self.objects += 1;
        let mut at = start;
        let mut below = 0;
        loop {
            if !self.is(at + 1, b'"') {
                return None;
            }
            let colon = self.string(at + 1).filter(|end| self.is(*end, b':'))?;
            let (end, depth) = self.value(colon + 1, level + 1)?;
            (at, below) = (end, below.max(depth));
            self.values += 1;
            if !self.is(at, b',') {
                break;
            }
        }
        self.spans[index] = Span {
            start: start as u32,
            end: (at + 1) as u32,
            next: self.spans.len() as u32,
            objects: self.objects - objects,
            values: self.values - values,
            depth: below + 1,
        };
        self.is(at, b'}').then_some((at + 1, below + 1))
    }

    fn list(&mut self, mut at: usize, level: usize) -> Option<(usize, u32)> {
        if self.is(at + 1, b']') {
            return Some((at + 2, 1));
        }
        let mut below = 0;
        loop {
            let (end, depth) = self.value(at + 1, level + 1)?;
            (at, below) = (end, below.max(depth));
            self.values += 1;
            if !self.is(at, b',') {
                return self.is(at, b']').then_some((at + 1, below + 1));
            }
        }
    }

    /// Checks the string at `start`, and returns its end.
    #[inline(always)]
    fn string(&self, start: usize) -> Option<usize> {
        let end = first_special(self.text.as_bytes(), start + 1);
        if self.is(end, b'"') {
            return Some(end + 1);
        }
        let (end, is_simple) = escaped_string(self.text.as_bytes(), end)?;
        (is_simple || serde_json::from_str::<String>(&self.text[start..end]).is_ok()).then_some(end)
    }
}

/// Returns the end of the string that goes on at `at`, and whether its escapes need no further check.
pub(crate) fn escaped_string(bytes: &[u8], mut at: usize) -> Option<(usize, bool)> {
    let mut is_simple = true;
    loop {
        match *bytes.get(at)? {
            b'"' => return Some((at + 1, is_simple)),
            b'\\' => is_simple &= matches!(*bytes.get(at + 1)?, b'"' | b'\\' | b'n' | b't'),
            _ => return None,
        }
        at = first_special(bytes, at + 2);
    }
}

/// Reads the number, boolean or `null` at `start`. Returns it and its end.
pub(crate) fn scalar(text: &str, start: usize) -> Option<(crate::Value, usize)> {
    let rest = text.as_bytes().get(start..)?.iter();
    let end = start
        + rest
            .take_while(|byte| !matches!(byte, b',' | b'}' | b']'))
            .count();
    let value = match text.get(start..end)? {
        "null" => crate::Value::Null,
        "true" => true.into(),
        "false" => false.into(),
        "0" => 0.into(),
        number => match number.parse::<u64>() {
            Ok(whole) if !number.starts_with(['0', '+']) => whole.into(),
            _ => number.parse::<Number>().ok()?.into(),
        },
    };
    Some((value, end))
}

/// Sets the high bit of the first quote, backslash or control character in these eight bytes, and
/// of no earlier byte.
#[inline(always)]
fn specials(word: u64) -> u64 {
    const ONES: u64 = u64::MAX / 255;
    // Flipping bit 1 turns the quote into a space, and keeps the control characters below it.
    let low = (word ^ (ONES * 2)).wrapping_sub(ONES * 0x21);
    let backslash = (word ^ (ONES * 0x5c)).wrapping_sub(ONES);
    (low | backslash) & !word & (ONES << 7)
}

fn is_special(byte: &u8) -> bool {
    matches!(byte, b'"' | b'\\' | ..b' ')
}

/// Returns the position of the first quote, backslash or control character from `at` on, or at least the
/// length if there is none.
#[inline(always)]
pub(crate) fn first_special(bytes: &[u8], mut at: usize) -> usize {
    let (words, rest) = bytes.get(at..).unwrap_or_default().as_chunks::<8>();
    for word in words {
        let found = specials(u64::from_le_bytes(*word));
        if found != 0 {
            return at.wrapping_add(found.trailing_zeros() as usize / 8);
        }
        at = at.wrapping_add(8);
    }
    at + rest.iter().position(is_special).unwrap_or(rest.len())
}

/// Whether a string needs no escapes. Its last word overlaps the one before, so few bytes are
/// tested one by one.
#[inline]
pub(crate) fn is_plain(bytes: &[u8]) -> bool {
    if let Some(last) = bytes.last_chunk::<8>() {
        let words = bytes.as_chunks::<8>().0.iter();
        let found = |word: &[u8; 8]| specials(u64::from_le_bytes(*word));
        return words.fold(found(last), |all, word| all | found(word)) == 0;
    }
    match (bytes.first_chunk::<4>(), bytes.last_chunk::<4>()) {
        (Some(first), Some(last)) => {
            specials(u64::from(u32::from_le_bytes(*first)) | u64::from(u32::from_le_bytes(*last)) << 32) == 0
        }
        _ => !bytes.iter().any(is_special),
    }
}
