//! The report for CI systems: one test case for each guarantee that a run checks. A guarantee that couldn't be checked
//! is reported as an error, so that CI doesn't count it as passed.

use super::promises::{Outcome, Promise};
use super::{Report, escaped};

impl Report {
    /// The report as JUnit XML.
    pub fn junit(&self) -> String {
        let count = |outcome| {
            self.promises
                .iter()
                .filter(|promise| promise.outcome == outcome)
                .count()
        };
        let totals = format!(
            r#"tests="{}" failures="{}" errors="{}" time="{:.3}""#,
            self.promises.len(),
            count(Outcome::Broken),
            count(Outcome::Unchecked),
            self.duration.as_secs_f64()
        );
        let class = format!("chaos.{}", escaped(&self.setting.cluster));
        let cases: String = self
            .promises
            .iter()
            .map(|promise| case(&class, promise))
            .collect();
        let (plan, started) = (escaped(&self.setting.plan), escaped(&self.setting.started));
        format!(
            r#"<?xml version="1.0" encoding="UTF-8"?>
<testsuites {totals}>
  <testsuite name="trireme chaos: {plan}" timestamp="{started}" {totals}>
{cases}  </testsuite>
</testsuites>
"#
        )
    }
}

fn case(class: &str, promise: &Promise) -> String {
    let detail = escaped(&promise.detail);
    let messages: Vec<String> = promise
        .violations
        .iter()
        .map(|violation| escaped(&violation.message))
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
    format!("    <testcase classname=\"{class}\" name=\"{name}\">{body}</testcase>\n")
}
