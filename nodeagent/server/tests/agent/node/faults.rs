//! The ways in which tests damage a file.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    Flipped,
    Removed,
    Emptied,
    CutShort,
    Older,
}

impl Damage {
    pub const ALL: [Self; 5] = [
        Self::Flipped,
        Self::Removed,
        Self::Emptied,
        Self::CutShort,
        Self::Older,
    ];

    /// Returns the file's new contents, or `None` if it is gone.
    pub fn apply(self, bytes: &[u8], older: Option<&Vec<u8>>) -> Option<Vec<u8>> {
        let middle = bytes.trim_ascii_end().len() / 2;
        match self {
            Self::Removed => None,
            Self::Emptied => Some(Vec::new()),
            Self::CutShort => Some(bytes[..middle].to_vec()),
            Self::Flipped => Some(
                bytes
                    .iter()
                    .enumerate()
                    .map(|(at, byte)| byte ^ u8::from(at == middle))
                    .collect(),
            ),
            Self::Older => older.cloned(),
        }
    }
}

/// Returns the first `count` cases, or all of them with `TRIREME_FULL_MATRIX=1`.
pub fn sample<T>(cases: &[T], count: usize) -> &[T] {
    let is_full = std::env::var("TRIREME_FULL_MATRIX").is_ok_and(|value| value == "1");
    if is_full { cases } else { &cases[..count] }
}
