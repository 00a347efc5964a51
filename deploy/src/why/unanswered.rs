//! Finds out what it can without the API server's diagnosis.

use crate::subject::Subject;
use diagnosis_core::{Gap, Report};
use trireme_machines::access::Access;
use trireme_machines::diagnosis::{self, Error};
use trireme_machines::overview::Overview;

/// `error` is why `server` gave no report. With the cluster's keys, its members and other servers
/// are asked directly.
pub async fn examine(access: &Access, server: &str, subject: &Subject, error: &Error) -> Report {
    let mut report = match access.keys {
        Some(_) => Overview::of(access, &[]).await.diagnosis,
        None => Report::default(),
    };
    if let Error::Unavailable(reason) = error {
        let cause = format!("Requests to the API at {server} fail.");
        report.problems.push(diagnosis::failure(
            "connection",
            cause,
            vec![reason.clone()],
            remedy(reason),
        ));
    }
    let reason = match error {
        Error::Unsupported => format!("{error}; use `trireme status` and `kubectl describe`"),
        _ => "the API server gave no diagnosis".to_owned(),
    };
    report.gaps = vec![Gap {
        what: subject.to_string(),
        forbidden: false,
        reason,
    }];
    diagnosis::conclude(&mut report);
    report
}

/// The client reports the failures of its connections as text.
fn remedy(reason: &str) -> &'static str {
    let has = |text| reason.to_lowercase().contains(text);
    if has("certificate") {
        "Check the clocks, and that the kubeconfig is a current one of this cluster, with an address that the server's certificate names."
    } else if has("lookup") {
        "Check the server's name in the kubeconfig, and this machine's name servers."
    } else if has("refused") {
        "Nothing listens there. Start the server or its load balancer; `trireme doctor` on that machine says what stops it."
    } else {
        "Check that the cluster is started, and the network and firewalls on the way. `sudo trireme status` on a server asks each part directly."
    }
}
