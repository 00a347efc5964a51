//! Container logs in the CRI's format: `<RFC 3339 time> stdout|stderr F|P <text>`, one entry on each line.
//!
//! `P` marks a part of a line that was too long for one entry. Its text continues in the next entry.

use jiff::Timestamp;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine<'a> {
    /// The timestamp as it appears in the log, so that it can be returned unchanged.
    pub time_text: &'a [u8],
    pub time: Option<Timestamp>,
    pub stderr: bool,
    pub partial: bool,
    pub text: &'a [u8],
}

/// Selects parts of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogOptions {
    pub tail_lines: Option<usize>,
    pub since: Option<Timestamp>,
    pub timestamps: bool,
    pub limit_bytes: Option<usize>,
    /// `Some(true)` selects stderr, `Some(false)` stdout, and `None` both.
    pub only_stderr: Option<bool>,
}

/// Parses one log entry without its newline. Returns `None` if it is malformed.
pub fn parse_line(line: &[u8]) -> Option<LogLine<'_>> {
    let mut parts = line.splitn(4, |b| *b == b' ');
    let time_text = parts.next()?;
    let stream = parts.next()?;
    let tag = parts.next()?;
    let text = parts.next().unwrap_or_default();
    let stderr = match stream {
        b"stdout" => false,
        b"stderr" => true,
        _ => return None,
    };
    Some(LogLine {
        time_text,
        time: std::str::from_utf8(time_text).ok().and_then(|t| t.parse().ok()),
        stderr,
        partial: tag == b"P",
        text,
    })
}

/// Filters and formats log entries one by one, according to [`LogOptions`].
#[derive(Debug, Clone)]
pub struct LogSelector {
    options: LogOptions,
    left: Option<usize>,
    /// Whether the next entry continues a line.
    continued: bool,
}

impl LogSelector {
    pub fn new(options: LogOptions) -> Self {
        Self {
            left: options.limit_bytes,
            options,
            continued: false,
        }
    }

    /// Calls [`Self::push`] for each complete entry in `data`.
    pub fn push_all(&mut self, data: &[u8], out: &mut Vec<u8>) -> bool {
        let entries = data.split_inclusive(|b| *b == b'\n');
        entries
            .filter_map(|entry| entry.strip_suffix(b"\n"))
            .all(|entry| self.push(entry, out))
    }

    /// Appends the entry to `out` if it is selected. Returns false when the byte limit is reached.
    pub fn push(&mut self, line: &[u8], out: &mut Vec<u8>) -> bool {
        if self.left == Some(0) {
            return false;
        }
        let Some(entry) = parse_line(line) else {
            return true;
        };
        if self
            .options
            .only_stderr
            .is_some_and(|wanted| wanted != entry.stderr)
        {
            return true;
        }
        if let (Some(since), Some(time)) = (self.options.since, entry.time)
            && time < since
        {
            return true;
        }
        let start = out.len();
        if self.options.timestamps && !self.continued {
            out.extend_from_slice(entry.time_text);
            out.push(b' ');
        }
        out.extend_from_slice(entry.text);
        if !entry.partial {
            out.push(b'\n');
        }
        self.continued = entry.partial;
        if let Some(left) = &mut self.left {
            let written = out.len() - start;
            if written >= *left {
                out.truncate(start + *left);
                *left = 0;
                return false;
            }
            *left -= written;
        }
        true
    }
}

/// Returns the offset at which the last `lines` lines of `data` begin.
/// A line that is split into partial (`P`) entries counts as one line.
///
/// Returns `None` if `data` has too few lines. `lines` then holds the number still to be found in
/// earlier data.
pub fn tail_offset(data: &[u8], lines: &mut usize) -> Option<usize> {
    let mut end = data.len();
    for entry in data.split_inclusive(|b| *b == b'\n').rev() {
        if !parse_line(entry).is_some_and(|entry| entry.partial) {
            if *lines == 0 {
                return Some(end);
            }
            *lines -= 1;
        }
        end -= entry.len();
    }
    None
}

/// Selects entries from a part of a log that is in memory.
pub fn parse_stream(data: &[u8], options: &LogOptions) -> Vec<u8> {
    let from = options
        .tail_lines
        .and_then(|mut lines| tail_offset(data, &mut lines));
    let mut out = Vec::new();
    LogSelector::new(options.clone()).push_all(&data[from.unwrap_or(0)..], &mut out);
    out
}

#[cfg(test)]
mod tests {
    use super::{LogOptions, parse_stream};

    const LOG: &[u8] = b"2026-01-01T00:00:00.000000001Z stdout F one\n\
        2026-01-01T00:00:01Z stdout P tw\n2026-01-01T00:00:01Z stdout F o\n\
        2026-01-01T00:00:02Z stderr F three\n";

    fn select(options: LogOptions) -> String {
        String::from_utf8(parse_stream(LOG, &options)).expect("text")
    }

    #[test]
    fn parts_are_joined_and_the_tail_counts_whole_lines() {
        assert_eq!(select(LogOptions::default()), "one\ntwo\nthree\n");
        let tail = |n| LogOptions {
            tail_lines: Some(n),
            ..LogOptions::default()
        };
        assert_eq!(select(tail(2)), "two\nthree\n");
        assert_eq!(select(tail(0)), "");
        assert_eq!(select(tail(9)), "one\ntwo\nthree\n");
    }

    #[test]
    fn time_bytes_and_streams_narrow_the_output() {
        let since = LogOptions {
            since: "2026-01-01T00:00:02Z".parse().ok(),
            timestamps: true,
            ..LogOptions::default()
        };
        assert_eq!(select(since), "2026-01-01T00:00:02Z three\n");
        let limited = LogOptions {
            limit_bytes: Some(5),
            ..LogOptions::default()
        };
        assert_eq!(select(limited), "one\nt");
        let errors = LogOptions {
            only_stderr: Some(true),
            ..LogOptions::default()
        };
        assert_eq!(select(errors), "three\n");
    }
}
