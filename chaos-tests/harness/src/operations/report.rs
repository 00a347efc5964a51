//! The table of tasks: durations and failed writes.

use std::fmt;
use std::time::Duration;

#[derive(Debug)]
pub struct Row {
    pub task: &'static str,
    pub command: &'static str,
    /// Whether the task is planned maintenance, during which no write may fail.
    pub planned: bool,
    pub took: Duration,
    pub written: usize,
    pub failed: Vec<String>,
    /// The longest time between two acknowledged writes.
    pub gap: Duration,
}

#[derive(Debug, Default)]
pub struct Report {
    pub rows: Vec<Row>,
    /// Number of acknowledged writes.
    pub written: usize,
    /// Acknowledged writes that are missing.
    pub lost: Vec<String>,
    pub notes: Vec<String>,
}

impl Report {
    /// Whether nothing is lost and planned work has not failed any write.
    pub fn is_good(&self) -> bool {
        let is_good = |row: &Row| !row.planned || row.failed.is_empty();
        self.lost.is_empty() && self.written > 0 && self.rows.iter().all(is_good)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| task | command | duration | writes | failed | longest gap |")?;
        writeln!(f, "|---|---|---|---|---|---|")?;
        for row in &self.rows {
            writeln!(
                f,
                "| {} | `{}` | {:.0} s | {} | {} | {:.1} s |",
                row.task,
                row.command,
                row.took.as_secs_f64(),
                row.written,
                row.failed.len(),
                row.gap.as_secs_f64()
            )?;
        }
        for failed in self.rows.iter().flat_map(|row| &row.failed) {
            writeln!(f, "failed: {failed}")?;
        }
        for note in &self.notes {
            writeln!(f, "{note}")?;
        }
        for lost in &self.lost {
            writeln!(f, "LOST: {lost}")?;
        }
        write!(
            f,
            "{} acknowledged writes, {} lost: {}",
            self.written,
            self.lost.len(),
            if self.is_good() { "KEPT" } else { "BROKEN" }
        )
    }
}
