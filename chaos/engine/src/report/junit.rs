//! The report for CI systems: one test case for each guarantee that a run checks.
//! A guarantee that couldn't be checked is reported as an error, so that CI doesn't count it as passed.

use super::promises::{Outcome, Promise, Violation};
use super::{Report, escaped};
use std::time::Duration;

impl Report {
    /// The report as JUnit XML.
    pub fn junit(&self) -> String {
        let setting = &self.setting;
        suite_with_output(
            &setting.cluster,
            &format!("{}, {} timings", setting.plan, setting.timings.name()),
            &setting.started,
            self.duration,
            &self.promises,
            &self.remarks(),
        )
    }
}

pub(crate) fn suite(
    cluster: &str,
    plan: &str,
    started: &str,
    duration: Duration,
    promises: &[Promise],
) -> String {
    suite_with_output(cluster, plan, started, duration, promises, &[])
}

fn suite_with_output(
    cluster: &str,
    plan: &str,
    started: &str,
    duration: Duration,
    promises: &[Promise],
    output: &[String],
) -> String {
    let count = |outcome| {
        promises
            .iter()
            .filter(|promise| promise.outcome == outcome)
            .count()
    };
    let totals = format!(
        r#"tests="{}" failures="{}" errors="{}" time="{:.3}""#,
        promises.len(),
        count(Outcome::Broken),
        count(Outcome::Unchecked),
        duration.as_secs_f64()
    );
    let class = format!("chaos.{}", escaped(cluster));
    let cases: String = promises.iter().map(|promise| case(&class, promise)).collect();
    let output = match output {
        [] => String::new(),
        lines => format!("    <system-out>{}</system-out>\n", escaped(&lines.join("\n"))),
    };
    let plan = escaped(plan);
    let started = escaped(started);
    format!(
        r#"<?xml version="1.0" encoding="UTF-8"?>
<testsuites {totals}>
  <testsuite name="trireme chaos: {plan}" timestamp="{started}" {totals}>
{cases}{output}  </testsuite>
</testsuites>
"#
    )
}

fn case(class: &str, promise: &Promise) -> String {
    let detail = escaped(&promise.detail);
    let messages: Vec<String> = promise
        .violations
        .iter()
        .flat_map(Violation::lines)
        .map(|line| escaped(&line))
        .collect();
    let body = match (promise.outcome, messages.first()) {
        (Outcome::Unchecked, _) => format!(r#"<error message="{detail}"/>"#),
        (_, Some(first)) => format!(
            r#"<failure message="{first}">{detail}&#10;{}</failure>"#,
            messages.join("&#10;")
        ),
        (_, None) => format!("<system-out>{detail}</system-out>"),
    };
    let name = escaped(&promise.name);
    let subject = promise
        .subject
        .map(|subject| format!(".{}", subject.name()))
        .unwrap_or_default();
    format!("    <testcase classname=\"{class}{subject}\" name=\"{name}\">{body}</testcase>\n")
}
