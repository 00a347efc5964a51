//! Runs the code of a pattern. All paths through the code advance together (Pike's method), so it
//! never backtracks.

use super::code::{Instruction, Position};
use super::{OutOfSteps, Steps};
use regex_syntax::hir::ClassUnicode;
use std::ops::Range;

#[derive(Debug, Clone)]
pub(super) struct Machine {
    /// A path that runs past the last instruction is a match.
    pub code: Vec<Instruction>,
    pub classes: Vec<ClassUnicode>,
    pub size: usize,
}

/// A path through the code: its next instruction, and where in the text it began.
#[derive(Clone, Copy)]
struct Path {
    next: usize,
    start: usize,
}

/// The state of one search.
struct Search<'a> {
    code: &'a [Instruction],
    text: &'a [u8],
    /// For each instruction, one more than the last offset in the text at which a path reached it.
    reached: Vec<usize>,
    pending: Vec<usize>,
    steps: usize,
}

impl Machine {
    /// Finds the leftmost match at or after the offset `from`.
    /// With `any`, returns the first match that ends instead.
    pub(super) fn search(
        &self,
        text: &str,
        from: usize,
        any: bool,
        steps: &mut Steps,
    ) -> Result<Option<Range<usize>>, OutOfSteps> {
        let mut search = Search {
            code: &self.code,
            text: text.as_bytes(),
            reached: vec![0; self.code.len() + 1],
            pending: Vec::new(),
            steps: self.code.len() / 8,
        };
        let anchored = self.code.first() == Some(&Instruction::Assert(Position::TextStart));
        // Both lists are in the order of preference.
        let mut paths = Vec::new();
        let mut advanced = Vec::new();
        let mut at = from;
        let mut found = None;
        loop {
            if found.is_none() && (at == 0 || !anchored) {
                search.follow(Path { next: 0, start: at }, at, &mut paths);
            } else if paths.is_empty() {
                return Ok(found);
            }
            steps.take(std::mem::take(&mut search.steps))?;
            let c = text[at..].chars().next();
            let after = at + c.map_or(0, char::len_utf8);
            for Path { next, start } in paths.drain(..) {
                let Some(instruction) = self.code.get(next) else {
                    found = Some(start..at);
                    break;
                };
                if c.is_some_and(|c| self.accepts(*instruction, c)) {
                    let next = next + 1;
                    search.follow(Path { next, start }, after, &mut advanced);
                }
            }
            if c.is_none() || (any && found.is_some()) {
                return Ok(found);
            }
            std::mem::swap(&mut paths, &mut advanced);
            at = after;
        }
    }

    fn accepts(&self, instruction: Instruction, c: char) -> bool {
        match instruction {
            Instruction::Char(wanted) => wanted == c,
            Instruction::Class(index) => {
                let ranges = self.classes[index as usize].ranges();
                let at = ranges.partition_point(|range| range.end() < c);
                ranges.get(at).is_some_and(|range| range.start() <= c)
            }
            _ => false,
        }
    }
}

impl Search<'_> {
    /// Follows jumps and assertions at the offset `at`, and adds the paths that need a character
    /// or have ended.
    fn follow(&mut self, path: Path, at: usize, paths: &mut Vec<Path>) {
        self.pending.push(path.next);
        while let Some(next) = self.pending.pop() {
            self.steps += 1;
            if std::mem::replace(&mut self.reached[next], at + 1) == at + 1 {
                continue;
            }
            let target = |by: i32| next.wrapping_add_signed(by as isize);
            match self.code.get(next) {
                Some(Instruction::Jump(by)) => self.pending.push(target(*by)),
                Some(Instruction::Split(first, second)) => {
                    self.pending.extend([target(*second), target(*first)]);
                }
                Some(Instruction::Assert(position)) => {
                    if self.is_at(*position, at) {
                        self.pending.push(next + 1);
                    }
                }
                _ => paths.push(Path { next, ..path }),
            }
        }
    }

    fn is_at(&self, position: Position, at: usize) -> bool {
        let before = self.text[..at].last();
        let after = self.text.get(at);
        let is_word =
            |byte: Option<&u8>| byte.is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
        match position {
            Position::TextStart => before.is_none(),
            Position::TextEnd => after.is_none(),
            Position::LineStart => before.is_none_or(|byte| *byte == b'\n'),
            Position::LineEnd => after.is_none_or(|byte| *byte == b'\n'),
            Position::WordBoundary => is_word(before) != is_word(after),
            Position::NoWordBoundary => is_word(before) == is_word(after),
        }
    }
}
