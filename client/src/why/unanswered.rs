//! Finds out what it can without the API server's diagnosis.

use crate::diagnosis::{self, Error};
use crate::subject::Subject;
use diagnosis_core::{Gap, Report};

/// Adds to what the cluster's parts said for themselves. `error` is why `server` gave no report.
pub fn complete(mut report: Report, server: &str, subject: &Subject, error: &Error) -> Report {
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
