//! Checks a machine's own certificates against its clock, and tries that of its node on a server.

use super::finding::{Check, Finding};
use super::system::SET_CLOCK;
use crate::node_access;
use crate::setup::as_node;
use jiff::Timestamp;
use nodeagent_server::CertificatePurpose;
use support::Env;
use trireme_config::flags::Agent;
use trireme_config::machine::{Directories, Part};
use trireme_config::pki::Pki;
use trireme_host::files;
use trireme_host::output::explain;
use trireme_tls::PeerIdentity;

const CERTIFICATES: Check = Check("certificates");
const BY_SERVER: &str = "start the server, or run `trireme keys renew`";
const BY_ROTATION: &str = "replace it with `trireme keys rotate` on a server";
const BY_AGENT: &str = "start the agent, which asks for a new one";

struct Dated {
    name: String,
    from: Timestamp,
    until: Timestamp,
    /// What replaces the certificate if the clock is right.
    renewal: &'static str,
}

/// Checks a machine that is set up.
pub async fn examine(directories: &Directories) -> anyhow::Result<Vec<Finding>> {
    let pki = Pki::new(&directories.pki);
    let mut all = Vec::new();
    for (periods, renewal) in [(pki.authorities(), BY_ROTATION), (pki.ends(), BY_SERVER)] {
        all.extend(periods.into_iter().map(|period| Dated {
            name: format!("{}.crt", period.name),
            from: period.from,
            until: period.until,
            renewal,
        }));
    }
    let mut tried = None;
    if directories.config(Part::Agent).try_exists()? {
        let agent = directories.node()?;
        all.extend(
            CertificatePurpose::ALL
                .map(|purpose| node_certificate(&agent, purpose))
                .into_iter()
                .flatten(),
        );
        tried = try_on_server(&agent).await;
    }
    Ok(against_clock(&all, Timestamp::now())
        .into_iter()
        .chain(tried)
        .collect())
}

fn node_certificate(agent: &Agent, purpose: CertificatePurpose) -> Option<Dated> {
    let file = purpose.file(&agent.directories.data);
    let certificate = PeerIdentity::from_pem(&files::read(&file).ok()?)?;
    Some(Dated {
        name: file.display().to_string(),
        from: certificate.valid_from,
        until: certificate.expires_at,
        renewal: BY_AGENT,
    })
}

fn against_clock(all: &[Dated], now: Timestamp) -> Vec<Finding> {
    let show = |time: Timestamp| time.strftime("%Y-%m-%d %H:%M UTC").to_string();
    let examine = |certificate: &Dated| {
        let fault = if now < certificate.from {
            format!("isn't valid before {}", show(certificate.from))
        } else if now > certificate.until {
            format!("expired at {}", show(certificate.until))
        } else {
            return None;
        };
        Some(CERTIFICATES.error(
            format!("{} {fault}, and the clock says {}", certificate.name, show(now)),
            format!(
                "if the clock is wrong, {SET_CLOCK}; otherwise {}",
                certificate.renewal
            ),
        ))
    };
    let faults: Vec<Finding> = all.iter().filter_map(examine).collect();
    match all.iter().map(|certificate| certificate.until).min() {
        Some(end) if faults.is_empty() => {
            vec![CERTIFICATES.ok(format!("all are valid until at least {}", show(end)))]
        }
        _ => faults,
    }
}

/// Returns `None` if the node has no intact certificate, which the check of the node reports.
async fn try_on_server(agent: &Agent) -> Option<Finding> {
    let client = as_node(&Env::production(), agent).ok()??;
    Some(match node_access::refusal(&client).await {
        Ok(None) => CERTIFICATES.ok("the servers accept or renew that of this node"),
        Ok(Some(refusal)) => CERTIFICATES.error(refusal.to_string(), refusal.remedy()),
        Err(error) => CERTIFICATES.unknown(format!(
            "failed to try that of this node on a server: {}",
            explain(&error)
        )),
    })
}

#[cfg(test)]
mod tests {
    use super::super::finding::Verdict;
    use super::{BY_AGENT, Dated, Timestamp, against_clock};

    #[test]
    fn a_certificate_outside_its_time_is_named_with_the_clock() {
        let day = |day: i64| Timestamp::from_second(day * 86_400).expect("a time");
        let all = [Dated {
            name: "a.pem".to_owned(),
            from: day(1),
            until: day(3),
            renewal: BY_AGENT,
        }];
        for (now, verdict, words) in [
            (0, Verdict::Error, "a.pem isn't valid before 1970-01-02"),
            (2, Verdict::Ok, "until at least 1970-01-04"),
            (
                4,
                Verdict::Error,
                "a.pem expired at 1970-01-04 00:00 UTC, and the clock says 1970-01-05",
            ),
        ] {
            let [finding] = &against_clock(&all, day(now))[..] else {
                panic!("expected one finding")
            };
            assert!(
                finding.verdict == verdict && finding.message.contains(words),
                "{finding}"
            );
        }
    }
}
