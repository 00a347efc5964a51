//! The report for the terminal.

use super::promises::{Outcome, Promise, Subject, Violation};
use super::{FaultFigures, Report, Verdict};
use crate::journal::Problem;
use crate::series::Source;
use crate::time::{clock, shown};
use std::fmt;

pub const COLUMNS: [&str; 10] = [
    "#",
    "at",
    "fault",
    "target",
    "lasted",
    "write gap",
    "outage",
    "successes",
    "cluster healthy",
    "machines",
];

impl FaultFigures {
    /// Returns the fault's row for a table with [`COLUMNS`].
    pub(super) fn cells(&self) -> [String; 10] {
        let optional = |figure: Option<_>| figure.map_or_else(|| "-".to_owned(), shown);
        [
            self.number.to_string(),
            clock(self.period.from),
            self.name.clone(),
            self.target.clone(),
            shown(self.period.length()),
            shown(self.write_gap),
            optional(self.outage),
            self.successes
                .map_or_else(|| "-".to_owned(), |percent| format!("{percent}%")),
            optional(self.recovery),
            self.machines.join(", ") + self.without_effect.as_ref().map_or("", |_| " (no effect)"),
        ]
    }
}

impl Report {
    /// What the verdict doesn't say.
    pub(super) fn remarks(&self) -> Vec<String> {
        let has_invariant = self.record.series_from(Source::Invariant).next().is_some();
        let data =
            (!has_invariant).then(|| "No --invariant has checked the application's own data.".to_owned());
        let untried = (!self.untried.is_empty()).then(|| {
            format!(
                "Not tried: {}. A longer --for draws them.",
                self.untried.join("; ")
            )
        });
        let mut names = self.promises.iter().map(|promise| &promise.name);
        let is_unjudged = self.record.series_from(Source::Application).next().is_some()
            && self.setting.rules.min_success.is_none()
            && !names.any(|name| name.ends_with(super::losses::ENDS_AFTER_DETECTION));
        let late = is_unjudged.then(|| {
            "No fault outlasted its detection by --max-outage, so failures after a detection weren't judged.".to_owned()
        });
        data.into_iter()
            .chain(super::overload::remark(&self.record))
            .chain(super::application::bystanders(&self.record))
            .chain(late)
            .chain(untried)
            .chain([self.setting.timings.to_string()])
            .collect()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows = vec![COLUMNS.map(str::to_owned)];
        rows.extend(self.faults.iter().map(FaultFigures::cells));
        let widths: [usize; 10] =
            std::array::from_fn(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or(0));
        for row in &rows {
            let cells = row
                .iter()
                .zip(widths)
                .map(|(cell, width)| format!("{cell:<width$}  "));
            writeln!(f, "{}", cells.collect::<String>().trim_end())?;
        }
        writeln!(f)?;
        if let Some(problems) = self.problems.as_ref().filter(|problems| !problems.is_empty()) {
            writeln!(f, "the cluster's diagnosis:")?;
            for Problem {
                period, about, cause, ..
            } in problems
            {
                let colon = if about.is_empty() { "" } else { ": " };
                writeln!(
                    f,
                    "{} to {}  {about}{colon}{cause}",
                    clock(period.from),
                    clock(period.to)
                )?;
            }
            writeln!(f)?;
        }
        // The application comes last, next to the verdict.
        for subject in Subject::ALL.into_iter().rev() {
            writeln!(f, "about the {}:", subject.name())?;
            self.promises_about(subject)
                .try_for_each(|promise| promise.fmt(f))?;
            writeln!(f)?;
        }
        self.remarks()
            .iter()
            .try_for_each(|remark| writeln!(f, "{remark}"))?;
        write!(f, "\n{} after {}", self.verdict.word(), shown(self.duration))
    }
}

impl fmt::Display for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<10} {}: {}", self.outcome.word(), self.name, self.detail)?;
        let mut lines = self.violations.iter().flat_map(Violation::lines);
        lines.try_for_each(|line| writeln!(f, "{:<10} {line}", ""))
    }
}

impl Outcome {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Kept => "kept",
            Self::Broken => "BROKEN",
            Self::Unchecked => "unchecked",
        }
    }
}

impl Verdict {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Passed => "PASSED",
            Self::Failed => "FAILED",
            Self::Incomplete => "INCONCLUSIVE",
        }
    }
}
