//! Counts the tests in ginkgo's JSON report, whose fields are those of `types/types.go` in ginkgo 2.

use super::suites::Suite;
use results::Figures;
use serde::Deserialize;
use std::fmt;

const INVARIANT_METRICS: &str = "Invariant Metrics";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Report {
    pre_run_stats: Stats,
    /// In nanoseconds.
    run_time: f64,
    special_suite_failure_reasons: Option<Vec<String>>,
    spec_reports: Option<Vec<Spec>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Stats {
    specs_that_will_run: usize,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Spec {
    container_hierarchy_texts: Option<Vec<String>>,
    leaf_node_type: String,
    leaf_node_text: String,
    state: String,
    failure: Option<Failure>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Failure {
    message: String,
}

impl Spec {
    fn describe(&self) -> String {
        let containers = self
            .container_hierarchy_texts
            .as_deref()
            .unwrap_or_default()
            .join(" ");
        let message = self.failure.as_ref().map_or("", |failure| &failure.message);
        let message = message.split_whitespace().collect::<Vec<_>>().join(" ");
        format!(
            "{}: {containers} {}: {message:.300}",
            self.state, self.leaf_node_text
        )
    }
}

/// What became of the tests of one part.
pub struct Outcome {
    selected: usize,
    passed: usize,
    failures: Vec<String>,
    /// What went wrong outside of the tests. Ginkgo reports the tests that it didn't reach as skipped.
    suite_failures: Vec<String>,
    minutes: f64,
}

impl Outcome {
    pub fn parse(report: &[u8], ginkgo_succeeded: bool) -> serde_json::Result<Self> {
        let [report]: [Report; 1] = serde_json::from_slice(report)?;
        let mut outcome = Self {
            selected: report.pre_run_stats.specs_that_will_run,
            passed: 0,
            failures: Vec::new(),
            suite_failures: report.special_suite_failure_reasons.unwrap_or_default(),
            minutes: report.run_time / 60e9,
        };
        for spec in report.spec_reports.iter().flatten() {
            match (spec.leaf_node_type.as_str(), spec.state.as_str()) {
                ("It", "passed") => outcome.passed += 1,
                (_, "passed" | "skipped" | "pending") => {}
                ("It", _) => outcome.failures.push(spec.describe()),
                // This test's body is empty. It always passes, and its real check runs after the suite.
                ("ReportAfterSuite", _) if spec.leaf_node_text == INVARIANT_METRICS => {
                    outcome.passed = outcome.passed.saturating_sub(1);
                    outcome.failures.push(spec.describe());
                }
                _ => outcome.suite_failures.push(spec.describe()),
            }
        }
        if outcome.failures.is_empty() && outcome.passed == 0 {
            outcome.suite_failures.push("no test ran".to_owned());
        } else if outcome.failures.is_empty() && !ginkgo_succeeded {
            outcome
                .suite_failures
                .push("ginkgo failed, but no test did".to_owned());
        }
        Ok(outcome)
    }

    pub fn is_complete(&self) -> bool {
        self.suite_failures.is_empty()
    }

    /// A test may skip itself, for example without a cloud. Conformance doesn't allow that.
    pub fn is_success(&self, suite: Suite) -> bool {
        self.is_complete() && self.failures.is_empty() && (suite != Suite::Conformance || self.skipped() == 0)
    }

    pub fn figures(&self) -> Figures {
        let figures = [
            ("passed", self.passed as f64),
            ("failed", self.failures.len() as f64),
            ("skipped", self.skipped() as f64),
            ("minutes", self.minutes),
        ];
        figures.map(|(name, value)| (name.to_owned(), value)).into()
    }

    fn skipped(&self) -> usize {
        self.selected.saturating_sub(self.passed + self.failures.len())
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} passed, {} failed, {} skipped",
            self.passed,
            self.failures.len(),
            self.skipped()
        )?;
        self.failures
            .iter()
            .chain(&self.suite_failures)
            .try_for_each(|line| write!(f, "\n  {line}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const PASSED: (&str, &str) = ("It", "passed");
    const SKIPPED: (&str, &str) = ("It", "skipped");

    #[test]
    fn a_failed_check_of_the_invariant_metrics_fails_its_test_and_not_the_run() {
        let report = json!([{"PreRunStats": {"SpecsThatWillRun": 1}, "RunTime": 0, "SpecReports": [
            {"LeafNodeType": "It", "LeafNodeText": "should enable checking", "State": "passed"},
            {"LeafNodeType": "ReportAfterSuite", "LeafNodeText": INVARIANT_METRICS, "State": "failed"},
        ]}]);
        let outcome = Outcome::parse(report.to_string().as_bytes(), false).unwrap();
        assert!(outcome.is_complete());
        assert!(outcome.to_string().starts_with("0 passed, 1 failed, 0 skipped"));
    }

    /// Returns the outcome of a run in which two tests were selected.
    fn outcome(specs: &[(&str, &str)], reason: Option<&str>, ginkgo_succeeded: bool) -> Outcome {
        let specs = specs.iter().map(|(node, state)| {
            json!({
                "ContainerHierarchyTexts": ["Pods"], "LeafNodeType": node, "LeafNodeText": "run", "State": state,
                "Failure": {"Message": "not\n  ready"},
            })
        });
        let report = json!([{
            "PreRunStats": {"SpecsThatWillRun": 2}, "RunTime": 90_000_000_000_u64,
            "SpecialSuiteFailureReasons": reason.map(|reason| [reason]), "SpecReports": specs.into_iter().collect::<Vec<_>>(),
        }]);
        Outcome::parse(report.to_string().as_bytes(), ginkgo_succeeded).unwrap()
    }

    #[test]
    fn only_selected_tests_count() {
        let specs = [
            ("SynchronizedBeforeSuite", "passed"),
            PASSED,
            SKIPPED,
            ("It", "panicked"),
        ];
        let outcome = outcome(&specs, None, false);
        assert_eq!(
            outcome.to_string(),
            "1 passed, 1 failed, 0 skipped\n  panicked: Pods run: not ready"
        );
        assert_eq!(
            json!(outcome.figures()),
            json!({"passed": 1.0, "failed": 1.0, "skipped": 0.0, "minutes": 1.5})
        );
        assert!(outcome.is_complete());
        assert!(!outcome.is_success(Suite::BeyondConformance));
    }

    #[test]
    fn conformance_allows_no_test_to_skip_itself() {
        assert!(outcome(&[PASSED, PASSED, SKIPPED], None, true).is_success(Suite::Conformance));
        assert!(!outcome(&[PASSED, SKIPPED], None, true).is_success(Suite::Conformance));
        assert!(outcome(&[PASSED, SKIPPED], None, true).is_success(Suite::BeyondConformance));
    }

    #[test]
    fn a_run_that_ended_early_or_ran_nothing_is_incomplete() {
        for outcome in [
            outcome(
                &[("It", "timedout"), SKIPPED],
                Some("Suite Timeout Elapsed"),
                false,
            ),
            outcome(
                &[("SynchronizedBeforeSuite", "failed"), ("It", "failed")],
                None,
                false,
            ),
            outcome(&[SKIPPED, SKIPPED], None, true),
            outcome(&[PASSED], None, false),
        ] {
            assert!(!outcome.is_complete(), "{outcome}");
            assert!(!outcome.is_success(Suite::BeyondConformance), "{outcome}");
        }
    }
}
