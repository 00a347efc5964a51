//! The instructions of a pattern, and how the code of its parts is combined.

/// One instruction. Targets are relative, so that a repetition can copy code unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Instruction {
    Char(char),
    /// Matches a character of the class with this index.
    Class(u32),
    Assert(Position),
    /// Continues at both targets. The first is preferred.
    Split(i32, i32),
    Jump(i32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    TextStart,
    TextEnd,
    LineStart,
    LineEnd,
    WordBoundary,
    NoWordBoundary,
}

/// The code of a part of a pattern. The default matches the empty text.
#[derive(Debug, Default)]
pub(super) struct Code {
    pub instructions: Vec<Instruction>,
    /// Whether every match has at least one character.
    consumes: bool,
    /// The largest product of nested repeat counts, or 0 if there are none.
    pub repeats: usize,
    /// How deeply captures, alternatives and repetitions are nested.
    pub depth: usize,
}

fn distance(instructions: usize) -> i32 {
    // The parser limits the size of all code.
    i32::try_from(instructions).unwrap_or(i32::MAX)
}

impl Code {
    pub(super) fn from_instruction(instruction: Instruction) -> Self {
        Self {
            instructions: vec![instruction],
            consumes: !matches!(instruction, Instruction::Assert(_)),
            ..Self::default()
        }
    }

    pub(super) fn append(&mut self, mut next: Self) {
        if self.instructions.is_empty() {
            std::mem::swap(&mut self.instructions, &mut next.instructions);
        }
        self.instructions.append(&mut next.instructions);
        self.consumes |= next.consumes;
        self.repeats = self.repeats.max(next.repeats);
        self.depth = self.depth.max(next.depth);
    }

    /// Matches the first of `others` that leads to a match, or else `last`.
    /// Adds two instructions for each of `others`.
    pub(super) fn either(others: Vec<Self>, last: Self) -> Self {
        if others.is_empty() {
            return last;
        }
        let consumes = last.consumes && others.iter().all(|other| other.consumes);
        let lengths = others.iter().map(|other| other.instructions.len() + 2);
        let end = lengths.sum::<usize>() + last.instructions.len();
        let mut all = Self::default();
        for other in others {
            let next = distance(other.instructions.len() + 2);
            all.instructions.push(Instruction::Split(1, next));
            all.append(other);
            let rest = distance(end - all.instructions.len());
            all.instructions.push(Instruction::Jump(rest));
        }
        all.append(last);
        all.consumes = consumes;
        all.depth += 1;
        all
    }

    /// Returns an upper bound for the number of instructions that [`Self::repeated`] adds.
    pub(super) fn growth(&self, min: usize, max: Option<usize>) -> usize {
        let copies = max.unwrap_or(min).max(1);
        (copies - 1) * self.instructions.len() + max.map_or(2, |max| max - min)
    }

    pub(super) fn repeated(self, min: usize, max: Option<usize>, greedy: bool) -> Self {
        let split = |more, done| {
            if greedy {
                Instruction::Split(more, done)
            } else {
                Instruction::Split(done, more)
            }
        };
        let once = &self.instructions;
        let length = distance(self.instructions.len());
        let mut all = once.repeat(min);
        match max {
            None if min > 0 => all.push(split(-length, 1)),
            None => {
                all.push(split(1, length + 2));
                all.extend(once);
                // A part that can be empty is repeated as `(x+)?`, which keeps the order of its alternatives.
                all.push(if self.consumes {
                    Instruction::Jump(-length - 1)
                } else {
                    split(-length, 1)
                });
            }
            Some(max) => {
                for left in (1..=max - min).rev() {
                    all.push(split(1, distance(left) * (length + 1)));
                    all.extend(once);
                }
            }
        }
        Self {
            instructions: all,
            consumes: self.consumes && min > 0,
            repeats: match max {
                Some(0) => 0,
                _ => self.repeats.max(1) * max.unwrap_or(min).max(1),
            },
            depth: self.depth + 1,
        }
    }
}
