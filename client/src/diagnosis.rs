//! Requests the API server's diagnosis, and formats it for a terminal.

mod text;

pub use text::{cause, details, footer, headline};

use diagnosis_core::{PATH, Problem, Report, Scope, Severity, Verdict};
use kube::core::Status;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use trireme_host::output::explain;

/// The query for the control plane and the nodes.
pub const CLUSTER: &str = "scope=cluster";
/// The query for the cluster and all of its workloads.
pub const EVERYTHING: &str = "";
/// The API server waits up to 10 s for a turn, and then works for up to 20 s.
const TIMEOUT: Duration = Duration::from_secs(35);
const RETRY_DELAY: Duration = Duration::from_millis(500);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the API server has no diagnosis: it may be another Kubernetes than Trireme")]
    Unsupported,
    #[error("{0}")]
    NotFound(String),
    /// The request or its user is at fault.
    #[error("{0}")]
    Refused(String),
    /// The server or the connection is at fault.
    #[error("{0}")]
    Unavailable(String),
}

impl From<&Status> for Error {
    fn from(status: &Status) -> Self {
        // A server that doesn't know the path names no resource.
        let names_resource = status
            .details
            .as_ref()
            .is_some_and(|details| !details.kind.is_empty());
        let message = status.message.clone();
        match status.code {
            401 => Self::Refused(
                "the API server doesn't accept your credentials; they may have expired".to_owned(),
            ),
            403 if message.contains("system:anonymous") => Self::Refused(message),
            403 | 404 if !names_resource => Self::Unsupported,
            404 => Self::NotFound(message),
            400..500 => Self::Refused(message),
            _ => Self::Unavailable(message),
        }
    }
}

/// Requests a report. [`PATH`] describes the query.
pub async fn fetch(client: &kube::Client, query: &str) -> Result<Report, Error> {
    let text = get(client, &format!("{PATH}?{query}"), "application/json").await?;
    serde_json::from_str(&text)
        .map_err(|error| Error::Unavailable(format!("failed to decode the diagnosis: {error}")))
}

/// Sends a GET request, and repeats it while the server is too busy.
pub async fn get(client: &kube::Client, path: &str, accept: &str) -> Result<String, Error> {
    let mut reason = format!("no response within {} s", TIMEOUT.as_secs());
    let attempts = async {
        loop {
            let request = http::Request::get(path)
                .header(http::header::ACCEPT, accept)
                .body(Vec::new());
            let request = request.map_err(|error| Error::Refused(error.to_string()))?;
            match client.request_text(request).await {
                Ok(text) => return Ok(text),
                Err(kube::Error::Api(status)) if status.code == 429 => reason = status.message,
                Err(kube::Error::Api(status)) => return Err(Error::from(&*status)),
                Err(error) => return Err(Error::Unavailable(explain(&error.into()))),
            }
            sleep(RETRY_DELAY).await;
        }
    };
    let result = timeout(TIMEOUT, attempts).await;
    result.unwrap_or(Err(Error::Unavailable(reason)))
}

/// Whether the problem makes the cluster unhealthy. That of a workload doesn't.
pub fn fails_cluster(problem: &Problem) -> bool {
    problem.scope == Scope::Cluster && problem.severity == Severity::Failing
}

/// Describes a failure of the cluster that a command has seen for itself.
pub fn failure(rule: &str, cause: String, evidence: Vec<String>, remedy: &str) -> Problem {
    Problem {
        rule: rule.to_owned(),
        severity: Severity::Failing,
        scope: Scope::Cluster,
        cause,
        evidence,
        remedy: remedy.to_owned(),
        ..Problem::default()
    }
}

/// Restores the order and the verdict of a report that problems or gaps were added to.
pub fn conclude(report: &mut Report) {
    report
        .problems
        .sort_by_key(|problem| (problem.severity, problem.scope));
    report.verdict = match report.problems.first().map(|worst| worst.severity) {
        Some(Severity::Failing) => Verdict::Failing,
        Some(Severity::Warning) => Verdict::Warning,
        None if report.gaps.is_empty() => Verdict::Healthy,
        _ => Verdict::Unknown,
    };
}

#[cfg(test)]
mod tests {
    use super::{Error, Status};
    use serde_json::json;

    #[test]
    fn another_kubernetes_is_told_from_a_missing_or_forbidden_object() {
        for (code, kind, expected) in [
            (404, "", Error::Unsupported),
            (403, "", Error::Unsupported),
            (404, "pods", Error::NotFound("no".into())),
            (403, "pods", Error::Refused("no".into())),
            (503, "", Error::Unavailable("no".into())),
        ] {
            let status = json!({"code": code, "message": "no", "details": {"kind": kind}});
            let status: Status = serde_json::from_value(status).unwrap();
            assert_eq!(Error::from(&status), expected);
        }
    }
}
