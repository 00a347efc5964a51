//! The HTML report: a self-contained page without scripts.

use super::promises::{Subject, Violation};
use super::text::COLUMNS;
use super::{Report, escaped, timeline};
use crate::time::{clock, shown};

const STYLE: &str = include_str!("page.css");

impl Report {
    /// The report as an HTML page.
    pub fn html(&self) -> String {
        let setting = &self.setting;
        let verdict = self.verdict.word();
        let cluster = escaped(&setting.cluster);
        let about = escaped(&format!(
            "{}, {} machines, {}; started {}, took {}",
            setting.topology,
            self.machines.len(),
            setting.plan,
            setting.started,
            shown(self.duration)
        ));
        let remarks = escaped(&self.remarks().join(" "));
        let promises = Subject::ALL.map(|subject| self.promise_table(subject)).join("\n");
        let timeline = timeline::svg(self);
        let faults = self.fault_table();
        let observers = self.observer_table();
        let problems = self.problem_table();
        format!(
            r#"<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>{verdict}: chaos test of {cluster}</title>
<style>
{STYLE}</style>
</head>
<body>
<h1><span class="verdict {verdict}">{verdict}</span> Chaos test of {cluster}</h1>
<p class="note">{about}</p>
<p class="note">{remarks}</p>
{promises}
<h2>Timeline</h2>
<p class="note">Blue bars show the slowest success at that time, on a logarithmic scale. Red ticks are failed attempts, and red
areas are outages. Point at a fault, a leader, a pod or an outage for its details.</p>
{timeline}
<h2>Faults</h2>
<p class="note">The write gap is the longest time without an acknowledged write. The outage is the longest one of a probe or
check, in its full length. Both count for a fault until the next one begins.</p>
{faults}
<h2>Diagnosis</h2>
{problems}
<h2>Observers</h2>
{observers}
</body>
</html>
"#
        )
    }

    fn promise_table(&self, subject: Subject) -> String {
        let rows = self.promises_about(subject).map(|promise| {
            let lines = promise.violations.iter().flat_map(Violation::lines);
            let detail = std::iter::once(promise.detail.clone())
                .chain(lines)
                .collect::<Vec<_>>()
                .join("\n");
            let outcome = promise.outcome.word();
            row(outcome, &[outcome.to_owned(), promise.name.clone(), detail])
        });
        let table = table(&["outcome", "promise", "detail"], rows);
        format!("<h2>Promises about the {}</h2>\n{table}", subject.name())
    }

    fn fault_table(&self) -> String {
        let class = |is_blamed| if is_blamed { "BROKEN" } else { "" };
        let rows = self
            .faults
            .iter()
            .map(|fault| row(class(fault.blamed), &fault.cells()));
        table(&COLUMNS, rows)
    }

    fn problem_table(&self) -> String {
        let problems = match self.problems.as_deref() {
            None => return "<p>Unknown: the cluster gave no diagnosis.</p>".to_owned(),
            Some([]) => return "<p>The cluster reported no problem when it was asked.</p>".to_owned(),
            Some(problems) => problems,
        };
        let rows = problems.iter().map(|problem| {
            let cells = [
                clock(problem.period.from),
                clock(problem.period.to),
                problem.about.clone(),
                problem.cause.clone(),
                problem.evidence.join("\n"),
                problem.remedy.clone(),
            ];
            row("", &cells)
        });
        table(
            &["first seen", "last seen", "object", "cause", "evidence", "remedy"],
            rows,
        )
    }

    fn observer_table(&self) -> String {
        let rows = self.observers.iter().map(|observer| {
            let optional = |figure: Option<_>| figure.map_or_else(|| "-".to_owned(), shown);
            let cells = [
                observer.name.clone(),
                observer.attempts.to_string(),
                observer.failures.to_string(),
                optional(observer.latency_median),
                optional(observer.latency_p99),
                optional(observer.outages.iter().map(|outage| outage.length()).max()),
            ];
            row("", &cells)
        });
        let columns = [
            "observer",
            "attempts",
            "failed",
            "median",
            "99th percentile",
            "longest outage",
        ];
        table(&columns, rows)
    }
}

fn table(columns: &[&str], rows: impl Iterator<Item = String>) -> String {
    let head = columns.join("</th><th>");
    let rows = rows.collect::<String>();
    format!("<table>\n<tr><th>{head}</th></tr>\n{rows}</table>")
}

fn row(class: &str, cells: &[String]) -> String {
    let cells: Vec<String> = cells.iter().map(|cell| escaped(cell)).collect();
    format!(
        "<tr class=\"{class}\"><td>{}</td></tr>\n",
        cells.join("</td><td>")
    )
}
