//! `trireme why`: prints the API server's diagnosis, as the user of the kubeconfig.
//!
//! - Only the text output takes a remedy from a log: from the last 5 lines of a crashed container, if the
//!   user may read them. Other outputs use the termination message alone.
//! - If the subject has no problem, the worst three of the cluster and the namespace go to standard error.
//!   They may be unrelated, so they change neither the exit code nor the JSON.
//! - If the API gives no diagnosis, root on a server or on the host of a local cluster asks the store's
//!   members and the other API servers directly.

mod nearby;
mod recent;
mod unanswered;

use crate::cluster::{Cluster, Connection};
use crate::diagnosis::{self, Error};
use crate::output::Output;
use crate::subject::{Subject, escaped};
use anyhow::bail;
use clap::Args;
use diagnosis_core::{Problem, Report, Verdict};
use futures::future::join_all;
use std::process::ExitCode;
use trireme_host::output::{explain, print_json, printable};
use trireme_host::requests as api;

/// The first two mean the same for `trireme status`.
const FAILING: u8 = 4;
const ABSENT: u8 = 5;
const UNCERTAIN: u8 = 6;
/// The logs of so many problems are read.
const MAX_LOGS: usize = 20;

#[derive(Debug, Args)]
#[command(
    after_help = "Exits with 0 if no problem is found, 4 if something fails, 5 if the object doesn't exist, and 6 if \
                  there are only warnings or a check had no result. A check that RBAC forbids affects the \
                  exit code only if it needs pods."
)]
pub struct Why {
    /// A kind or an object, as for `kubectl get`: `pods`, `deploy/web` [default: the cluster and
    /// the namespace]
    #[arg(value_name = "KIND[/NAME]")]
    kind: Option<String>,
    /// Name of the object, unless it follows the kind after a slash
    name: Option<String>,
    /// Namespace [default: that of the context]
    #[arg(short, long)]
    namespace: Option<String>,
    /// Check all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Format of the report
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

/// Prints the problems, and returns the exit code.
///
/// # Errors
/// When the arguments select nothing, or the API server refuses the user.
pub async fn run(options: &Why, cluster: &dyn Cluster) -> anyhow::Result<ExitCode> {
    let mut subject = Subject::parse(options.kind.as_deref(), options.name.as_deref())?;
    let Connection {
        client,
        server,
        namespace,
        ..
    } = cluster.connect()?;
    if !options.all_namespaces {
        let given = options.namespace.clone().filter(|name| !name.is_empty());
        subject.namespace = given.unwrap_or(namespace);
    }
    let answer = request(&client, &mut subject).await;
    let is_answered = answer.is_ok();
    let report = match answer {
        Ok(report) => report,
        Err(Error::Refused(message)) => bail!(printable(&message)),
        Err(Error::NotFound(message)) => {
            eprintln!("trireme: {}", printable(&message));
            return Ok(ExitCode::from(ABSENT));
        }
        Err(error) => unanswered::complete(cluster.diagnose_directly().await?, &server, &subject, &error),
    };
    match options.output {
        Output::Json => print_json(&report)?,
        Output::Text => {
            print(cluster, &client, &subject, &report).await;
            if is_answered {
                // Standard output is about the subject alone.
                for line in nearby::lines(&client, &subject, &report).await {
                    eprintln!("{line}");
                }
            }
        }
    }
    Ok(ExitCode::from(exit_code(&report)))
}

async fn request(client: &kube::Client, subject: &mut Subject) -> Result<Report, Error> {
    subject.discover(client).await?;
    let report = diagnosis::fetch(client, &subject.query()).await?;
    // A mistyped namespace has no problems.
    if !subject.namespace.is_empty() && report.verdict != Verdict::Failing {
        let path = format!("/api/v1/namespaces/{}", escaped(&subject.namespace));
        if let Err(error) = api::get(client, &path).await
            && api::is_status(&error, 404)
        {
            return Err(Error::NotFound(explain(&error)));
        }
    }
    Ok(report)
}

/// What a user may not read doesn't count, or only administrators would ever get 0. But without pods, a
/// report says next to nothing.
fn exit_code(report: &Report) -> u8 {
    let only_forbidden =
        !report.gaps.is_empty() && report.gaps.iter().all(|gap| gap.forbidden && gap.what != "pods");
    match report.verdict {
        Verdict::Healthy => 0,
        Verdict::Failing => FAILING,
        Verdict::Unknown if report.problems.is_empty() && only_forbidden => 0,
        Verdict::Warning | Verdict::Unknown => UNCERTAIN,
    }
}

async fn print(cluster: &dyn Cluster, client: &kube::Client, subject: &Subject, report: &Report) {
    let problems = report.problems.iter().cloned().enumerate();
    let problems = join_all(problems.map(|(place, problem)| with_log(client, place, problem))).await;
    let (changes, revisions) = tokio::join!(
        recent::changes(client, &report.problems),
        recent::revisions(cluster, &report.problems)
    );
    for (problem, log) in &problems {
        let mut lines = diagnosis::details(problem, log);
        lines.extend(recent::lines(
            problem,
            &changes,
            &revisions,
            jiff::Timestamp::now(),
        ));
        println!("{}\n{}\n", diagnosis::headline(problem), lines.join("\n"));
    }
    for line in diagnosis::footer(report, usize::MAX) {
        println!("{line}");
    }
    let result = match report.problems.len() + report.omitted {
        0 if report.verdict == Verdict::Healthy => "no problems".to_owned(),
        0 => "no problem found, but not everything was checked".to_owned(),
        1 => "1 problem".to_owned(),
        count => format!("{count} problems"),
    };
    let hint = if subject.is_namespace() {
        "; -A checks all namespaces"
    } else {
        ""
    };
    println!("{}: {result}{hint}", printable(&subject.to_string()));
}

/// Returns the problem with the remedy that its log shows, and the last lines of that log.
async fn with_log(client: &kube::Client, place: usize, mut problem: Problem) -> (Problem, Vec<String>) {
    let Some(log) = problem.log.clone() else {
        return (problem, Vec::new());
    };
    if place >= MAX_LOGS {
        return (problem, vec!["ask about this object alone to see it".to_owned()]);
    }
    let pod_path = format!(
        "/api/v1/namespaces/{}/pods/{}",
        escaped(&log.pod.namespace),
        escaped(&log.pod.name)
    );
    let path = format!(
        "{pod_path}/log?container={}&previous={}&tailLines=5&limitBytes=8192",
        escaped(&log.container),
        log.previous
    );
    let lines = match api::get(client, &path).await {
        Ok(text) if text.trim().is_empty() => vec!["it is empty".to_owned()],
        Ok(text) => {
            if problem.awaits_log()
                && let Ok(body) = api::get(client, &pod_path).await
                && let Ok(pod) = serde_json::from_str(&body)
            {
                problem.read_log(&pod, &text);
            }
            // The bar keeps a container's text from passing for a remedy.
            text.lines().map(|line| format!("| {line}")).collect()
        }
        Err(error) => vec![format!("it can't be read: {}", explain(&error))],
    };
    (problem, lines)
}

#[cfg(test)]
mod tests {
    use super::exit_code;
    use serde_json::json;

    #[test]
    fn a_check_without_a_result_is_no_success() {
        for (report, code) in [
            (json!({"verdict": "healthy"}), 0),
            (json!({"verdict": "unknown", "gaps": [{"forbidden": true}]}), 0),
            (
                json!({"verdict": "unknown", "gaps": [{"forbidden": true}, {}]}),
                6,
            ),
            (json!({"verdict": "warning", "problems": [{}]}), 6),
            (json!({"verdict": "failing", "problems": [{}]}), 4),
            (json!({"gaps": [{"forbidden": true, "what": "pods"}]}), 6),
            (json!({}), 6),
        ] {
            assert_eq!(
                exit_code(&serde_json::from_value(report.clone()).unwrap()),
                code,
                "{report}"
            );
        }
    }
}
