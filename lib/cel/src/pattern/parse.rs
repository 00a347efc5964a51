//! Parses a pattern as Go's `regexp/syntax/parse.go` does, and builds its code without recursion.

use super::code::{Code, Instruction, Position};
use super::machine::Machine;
use super::{Fault, MAX_SIZE, PatternError, class};
use regex_syntax::hir::ClassUnicode;

/// Go's limit on a repeat count, and on the product of nested ones.
const MAX_REPEATS: usize = 1000;
/// Go's limit on the height of the syntax tree.
const MAX_DEPTH: usize = 1000;

type Parsed<T> = Result<T, PatternError>;

#[derive(Clone, Copy, Default)]
struct Flags {
    ignore_case: bool,
    multi_line: bool,
    dot_matches_newline: bool,
    lazy: bool,
}

/// What has been read of the whole pattern or of a group in parentheses.
#[derive(Default)]
struct Group {
    flags: Flags,
    captures: bool,
    /// The alternatives before the last `|`.
    alternatives: Vec<Code>,
    /// The current alternative without `last`.
    sequence: Code,
    /// The part to which a repetition operator would apply.
    last: Option<Code>,
}

impl Group {
    fn push(&mut self, part: Code) {
        if let Some(before) = self.last.replace(part) {
            self.sequence.append(before);
        }
    }

    fn take_sequence(&mut self) -> Code {
        self.sequence.append(self.last.take().unwrap_or_default());
        std::mem::take(&mut self.sequence)
    }

    fn finish(mut self) -> Code {
        let last = self.take_sequence();
        let mut code = Code::either(self.alternatives, last);
        code.depth += usize::from(self.captures);
        code
    }
}

struct Parser<'a> {
    whole: &'a str,
    rest: &'a str,
    group: Group,
    /// The groups around `group`.
    outer: Vec<Group>,
    classes: Vec<ClassUnicode>,
    size: usize,
}

pub(super) fn parse(text: &str) -> Parsed<Machine> {
    let mut parser = Parser {
        whole: text,
        rest: text,
        group: Group::default(),
        outer: Vec::new(),
        classes: Vec::new(),
        size: 0,
    };
    // The text from the previous operator on, if that was a repetition.
    let mut previous = None;
    while !parser.rest.is_empty() {
        let start = parser.rest;
        let counts = parser.counts();
        match counts {
            Some((min, max)) => parser.repeat(min, max, start, previous)?,
            None => parser.part()?,
        }
        previous = counts.map(|_| start);
        if parser
            .group
            .last
            .as_ref()
            .is_some_and(|last| last.depth >= MAX_DEPTH)
        {
            return Err(Fault::TooDeep.in_part(text));
        }
    }
    if !parser.outer.is_empty() {
        return Err(Fault::MissingParenthesis.in_part(text));
    }
    Ok(Machine {
        code: parser.group.finish().instructions,
        classes: parser.classes,
        size: parser.size,
    })
}

/// Splits off a repeat count. A number with a leading zero isn't one.
fn number(text: &str) -> Option<(usize, &str)> {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let digits = &text[..text.len() - rest.len()];
    let is_count = digits == "0" || !(digits.is_empty() || digits.starts_with('0'));
    is_count.then(|| (digits.parse().unwrap_or(usize::MAX), rest))
}

impl<'a> Parser<'a> {
    fn next(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    fn eat(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Counts memory or work before it is spent.
    fn grow(&mut self, size: usize) -> Parsed<()> {
        self.size += size;
        if self.size > MAX_SIZE {
            return Err(Fault::TooLarge.in_part(self.whole));
        }
        Ok(())
    }

    fn emit(&mut self, instruction: Instruction) -> Parsed<()> {
        self.group.push(Code::from_instruction(instruction));
        self.grow(1)
    }

    fn emit_class(&mut self, class: ClassUnicode) -> Parsed<()> {
        let index = u32::try_from(self.classes.len()).unwrap_or(u32::MAX);
        self.classes.push(class);
        self.emit(Instruction::Class(index))
    }

    fn literal(&mut self, code: u32) -> Parsed<()> {
        match char::from_u32(code) {
            Some(c) if !self.group.flags.ignore_case => self.emit(Instruction::Char(c)),
            _ => {
                let class = self.adjusted(class::range(code, code), false)?;
                self.emit_class(class)
            }
        }
    }

    /// Adds the other cases of the characters if the flags say so, and then negates the class.
    fn adjusted(&mut self, mut class: ClassUnicode, negated: bool) -> Parsed<ClassUnicode> {
        if self.group.flags.ignore_case {
            // Folding visits every character of the class.
            self.grow(class.iter().map(|range| range.len()).sum::<usize>() / 256)?;
            class.case_fold_simple();
        }
        if negated {
            class.negate();
        }
        self.grow(class.ranges().len())?;
        Ok(class)
    }

    /// Reads a repetition operator, if there is one. A `{` that doesn't begin one is a literal.
    fn counts(&mut self) -> Option<(usize, Option<usize>)> {
        for (operator, counts) in [("*", (0, None)), ("+", (1, None)), ("?", (0, Some(1)))] {
            if self.eat(operator) {
                return Some(counts);
            }
        }
        let (min, rest) = number(self.rest.strip_prefix('{')?)?;
        let (max, rest) = match rest.strip_prefix(',') {
            None => (Some(min), rest),
            Some(rest) => number(rest).map_or((None, rest), |(max, rest)| (Some(max), rest)),
        };
        self.rest = rest.strip_prefix('}')?;
        Some((min, max))
    }

    fn repeat(&mut self, min: usize, max: Option<usize>, start: &str, previous: Option<&str>) -> Parsed<()> {
        if !(min..=MAX_REPEATS).contains(&max.unwrap_or(min)) {
            return Err(Fault::Count.between(start, self.rest));
        }
        let greedy = self.eat("?") == self.group.flags.lazy;
        if let Some(previous) = previous {
            return Err(Fault::NestedRepetition.between(previous, self.rest));
        }
        let Some(part) = self.group.last.take() else {
            return Err(Fault::NothingToRepeat.between(start, self.rest));
        };
        if part.repeats * max.unwrap_or(min) > MAX_REPEATS {
            return Err(Fault::Count.between(start, self.rest));
        }
        self.grow(part.growth(min, max))?;
        self.group.last = Some(part.repeated(min, max, greedy));
        Ok(())
    }

    /// Reads anything but a repetition operator.
    fn part(&mut self) -> Parsed<()> {
        for (text, position) in [
            (r"\A", Position::TextStart),
            (r"\z", Position::TextEnd),
            (r"\b", Position::WordBoundary),
            (r"\B", Position::NoWordBoundary),
        ] {
            if self.eat(text) {
                return self.emit(Instruction::Assert(position));
            }
        }
        if self.eat(r"\Q") {
            let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
            self.rest = rest;
            return quoted.chars().try_for_each(|c| self.literal(c.into()));
        }
        if let Some(class) = self.escaped_class()? {
            return self.emit_class(class);
        }
        let start = self.rest;
        let flags = self.group.flags;
        match self.next() {
            Some('(') => self.open(start),
            Some(')') => {
                let outer = self.outer.pop();
                let outer = outer.ok_or_else(|| Fault::UnexpectedParenthesis.in_part(self.whole))?;
                let inner = std::mem::replace(&mut self.group, outer);
                self.group.push(inner.finish());
                Ok(())
            }
            Some('|') => {
                let alternative = self.group.take_sequence();
                self.group.alternatives.push(alternative);
                self.grow(2)
            }
            Some('^') if flags.multi_line => self.emit(Instruction::Assert(Position::LineStart)),
            Some('^') => self.emit(Instruction::Assert(Position::TextStart)),
            Some('$') if flags.multi_line => self.emit(Instruction::Assert(Position::LineEnd)),
            Some('$') => self.emit(Instruction::Assert(Position::TextEnd)),
            Some('.') => {
                let mut class = if flags.dot_matches_newline {
                    ClassUnicode::empty()
                } else {
                    class::range('\n'.into(), '\n'.into())
                };
                class.negate();
                self.grow(2)?;
                self.emit_class(class)
            }
            Some('[') => self.bracket(start),
            Some('\\') => {
                let code = self.escape(start)?;
                self.literal(code)
            }
            Some(c) => self.literal(c.into()),
            None => Ok(()),
        }
    }

    /// Reads what follows a `(`: a name, flags, or neither.
    fn open(&mut self, start: &str) -> Parsed<()> {
        let mut flags = self.group.flags;
        let mut captures = true;
        if self.eat("?P<") || self.eat("?<") {
            let (name, rest) = self
                .rest
                .split_once('>')
                .ok_or_else(|| Fault::Name.in_part(start))?;
            if name.is_empty() || !name.chars().all(|c| c == '_' || c.is_ascii_alphanumeric()) {
                return Err(Fault::Name.between(start, rest));
            }
            self.rest = rest;
        } else if self.eat("?") {
            captures = false;
            let mut on = true;
            let mut previous = None;
            loop {
                let c = self.next();
                match c {
                    Some('i') => flags.ignore_case = on,
                    Some('m') => flags.multi_line = on,
                    Some('s') => flags.dot_matches_newline = on,
                    Some('U') => flags.lazy = on,
                    Some('-') if on => on = false,
                    Some(':') if previous != Some('-') => break,
                    Some(')') if previous != Some('-') => {
                        self.group.flags = flags;
                        return Ok(());
                    }
                    _ => return Err(Fault::Flags.between(start, self.rest)),
                }
                previous = c;
            }
        }
        let inner = Group {
            flags,
            captures,
            ..Group::default()
        };
        self.outer.push(std::mem::replace(&mut self.group, inner));
        self.grow(4)
    }

    /// Reads the character after a backslash. `start` is the text from the backslash on.
    fn escape(&mut self, start: &str) -> Parsed<u32> {
        let is_octal = |c: char| c.is_digit(8);
        let code = match self.next().ok_or_else(|| Fault::TrailingBackslash.in_part(""))? {
            c if c.is_ascii() && !c.is_ascii_alphanumeric() => Some(c.into()),
            // A single digit other than 0 would be a backreference.
            c if c == '0' || (is_octal(c) && self.rest.starts_with(is_octal)) => {
                let more = self.rest.chars().take(2).take_while(|c| is_octal(*c)).count();
                self.rest = &self.rest[more..];
                u32::from_str_radix(&start[1..2 + more], 8).ok()
            }
            'x' => self.hexadecimal(),
            'a' => Some(7),
            't' => Some(9),
            'n' => Some(10),
            'v' => Some(11),
            'f' => Some(12),
            'r' => Some(13),
            _ => None,
        };
        code.ok_or_else(|| Fault::Escape.between(start, self.rest))
    }

    fn hexadecimal(&mut self) -> Option<u32> {
        if !self.eat("{") {
            let high = self.next()?;
            let low = self.next()?;
            return Some(high.to_digit(16)? * 16 + low.to_digit(16)?);
        }
        let mut code = self.next()?.to_digit(16)?;
        while !self.eat("}") {
            code = code * 16 + self.next()?.to_digit(16)?;
            if code > char::MAX.into() {
                return None;
            }
        }
        Some(code)
    }

    /// Reads a class such as `\d` or `\p{Greek}`, if there is one.
    fn escaped_class(&mut self) -> Parsed<Option<ClassUnicode>> {
        let start = self.rest;
        let Some(letter) = start.strip_prefix('\\').and_then(|rest| rest.get(..1)) else {
            return Ok(None);
        };
        let lower = letter.to_ascii_lowercase();
        let rest = &start[2..];
        let mut negated = lower != letter;
        let class = if lower == "p" {
            let (name, rest) = match rest.strip_prefix('{') {
                Some(rest) => rest.split_once('}').ok_or_else(|| Fault::Range.in_part(start))?,
                None => rest.split_at(rest.chars().next().map_or(0, char::len_utf8)),
            };
            self.rest = rest;
            negated ^= name.starts_with('^');
            let class = class::unicode(name.strip_prefix('^').unwrap_or(name));
            class.ok_or_else(|| Fault::Range.between(start, rest))?
        } else if let Some(class) = class::ascii(&lower) {
            self.rest = rest;
            class
        } else {
            return Ok(None);
        };
        self.adjusted(class, negated).map(Some)
    }

    /// Reads a class such as `[:alpha:]`, if there is one.
    fn named_class(&mut self) -> Parsed<Option<ClassUnicode>> {
        let start = self.rest;
        let Some(inner) = start.strip_prefix("[:") else {
            return Ok(None);
        };
        let Some((name, rest)) = inner.split_once(":]") else {
            // The search has read the whole rest, and the next `[:` would do so again.
            self.grow(inner.len() / 256)?;
            return Ok(None);
        };
        let class = class::ascii(&format!(":{}", name.strip_prefix('^').unwrap_or(name)));
        let class = class.ok_or_else(|| Fault::Range.between(start, rest))?;
        self.rest = rest;
        self.adjusted(class, name.starts_with('^')).map(Some)
    }

    /// Reads a class in brackets. `whole` is the text from the `[` on.
    fn bracket(&mut self, whole: &'a str) -> Parsed<()> {
        let negated = self.eat("^");
        let mut ranges = Vec::new();
        // The first item may be a `]`.
        loop {
            let item = match self.named_class()? {
                Some(class) => class,
                None => match self.escaped_class()? {
                    Some(class) => class,
                    None => self.range(whole)?,
                },
            };
            ranges.extend_from_slice(item.ranges());
            if self.eat("]") {
                break;
            }
        }
        let mut class = ClassUnicode::new(ranges);
        if negated {
            class.negate();
        }
        self.emit_class(class)
    }

    /// Reads a character or a range in brackets.
    fn range(&mut self, whole: &str) -> Parsed<ClassUnicode> {
        let start = self.rest;
        let first = self.range_end(whole)?;
        let is_range = self.rest.len() > 1 && !self.rest.starts_with("-]") && self.eat("-");
        let last = if is_range { self.range_end(whole)? } else { first };
        if last < first {
            return Err(Fault::Range.between(start, self.rest));
        }
        self.adjusted(class::range(first, last), false)
    }

    fn range_end(&mut self, whole: &str) -> Parsed<u32> {
        let start = self.rest;
        match self.next() {
            None => Err(Fault::MissingBracket.in_part(whole)),
            Some('\\') => self.escape(start),
            Some(c) => Ok(c.into()),
        }
    }
}
