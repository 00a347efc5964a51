//! Formats problems. Their text comes from tenants, nodes and webhooks, so every line is made printable.

use crate::advice;
use diagnosis_core::{Problem, Report, Severity};
use std::collections::BTreeMap;
use trireme_host::output::printable;

/// How many unchecked resources are named for one reason.
const MAX_GAPS: usize = 6;

/// Returns the severity, the object and the cause on one line.
pub fn headline(problem: &Problem) -> String {
    let severity = match problem.severity {
        Severity::Failing => "FAILING",
        Severity::Warning => "warning",
        Severity::Unknown => "unknown",
    };
    format!("{severity} {}", cause(problem))
}

/// Returns the object and the cause.
pub fn cause(problem: &Problem) -> String {
    let about = problem.about.as_ref().map(|about| format!("{about}: "));
    printable(&format!("{}{}", about.unwrap_or_default(), problem.cause))
}

/// Returns the indented lines below the headline. `log` has the last lines of the problem's log.
pub fn details(problem: &Problem, log: &[String]) -> Vec<String> {
    let mut affects: Vec<String> = problem.affects.iter().map(ToString::to_string).collect();
    let further = problem.affected.saturating_sub(affects.len());
    affects.extend((further > 0).then(|| format!("{further} more")));
    affects.extend((problem.pods > 1).then(|| format!("{} pods", problem.pods)));
    let see = problem.see.as_ref().map(ToString::to_string);
    let commands: Vec<_> = problem
        .commands
        .iter()
        .map(|line| advice::command(line))
        .collect();
    let sections = [
        ("evidence:", &problem.evidence[..]),
        ("log:", log),
        ("affects:", &[affects.join(", ")]),
        ("see:", see.as_slice()),
        ("remedy:", &[advice::text(&problem.remedy)]),
        ("", &commands),
    ];
    let mut lines = Vec::new();
    for (mut label, texts) in sections {
        for text in texts.iter().filter(|text| !text.is_empty()) {
            lines.push(format!("  {:<9} {}", std::mem::take(&mut label), printable(text)));
        }
    }
    lines
}

/// Returns lines that say what is left out, if at most `shown` problems are printed.
pub fn footer(report: &Report, shown: usize) -> Vec<String> {
    let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for gap in &report.gaps {
        let reason = if gap.forbidden {
            "you lack the permission"
        } else {
            &gap.reason
        };
        by_reason.entry(reason).or_default().push(&gap.what);
    }
    let gaps = by_reason.into_iter().map(|(reason, mut names)| {
        let rest = match names.len().saturating_sub(MAX_GAPS) {
            0 => String::new(),
            further => format!(" and {further} more"),
        };
        names.truncate(MAX_GAPS);
        printable(&format!("not checked: {}{rest} ({reason})", names.join(", ")))
    });
    let omitted = report.omitted + report.problems.len().saturating_sub(shown);
    let omitted = (omitted > 0).then(|| format!("and {omitted} more"));
    omitted.into_iter().chain(gaps).collect()
}

#[cfg(test)]
mod tests {
    use super::{details, headline};
    use serde_json::json;

    #[test]
    fn a_problem_has_cause_evidence_and_remedy_and_no_text_starts_a_line() {
        let problem = json!({
            "severity": "failing", "about": {"kind": "Deployment", "namespace": "shop", "name": "web"}, "pods": 2,
            "cause": "It crashes.", "evidence": ["code 3", "a\nremedy: b"], "remedy": "Repair it.",
        });
        let problem = serde_json::from_value(problem).unwrap();
        assert_eq!(headline(&problem), "FAILING Deployment shop/web: It crashes.");
        assert_eq!(
            details(&problem, &["\rfatal".to_owned()]),
            [
                "  evidence: code 3",
                "            a remedy: b",
                "  log:      \\rfatal",
                "  affects:  2 pods",
                "  remedy:   Repair it.",
            ]
        );
    }
}
