//! Finds out why the servers refuse a node's certificate, and what helps.

use jiff::Timestamp;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::Api;
use nodeagent_server::CertificatePurpose;
use std::path::Path;
use std::time::Duration;
use trireme_config::api::bounded;
use trireme_config::flags::Agent;
use trireme_host::files;
use trireme_tls::PeerIdentity;

/// A name that no CSR needs to have.
const PROBE: &str = "trireme-probe";
const TOKEN_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The servers neither accept a node's certificate nor renew it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It has expired or isn't valid yet. The server says why it gets no successor.
    #[error("{0}")]
    Untimely(String),
    #[error("the cluster has revoked this node's certificate")]
    Revoked,
    #[error(
        "the servers don't trust this node's certificate, as after a rotation of the CAs that it has missed"
    )]
    Untrusted,
}

impl Refusal {
    /// Interprets the message of a response with the status 401.
    pub fn from_message(message: &str) -> Self {
        if message.contains("certificate has been revoked") {
            Self::Revoked
        } else if message.starts_with("the node's certificate") {
            Self::Untimely(message.to_owned())
        } else {
            Self::Untrusted
        }
    }

    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Untimely(message) if message.contains("has expired") => {
                "run `trireme token create` on a server, and `trireme join ADDRESS --token TOKEN` here"
            }
            _ => "run `trireme leave --keep-volumes`, and join with a new token",
        }
    }
}

/// Asks a server whether it accepts the client's certificate, at least for a renewal.
///
/// # Errors
/// Fails if no server gives an answer.
pub async fn refusal(client: &kube::Client) -> anyhow::Result<Option<Refusal>> {
    // Reading a CSR is all that a certificate may do that only needs renewing.
    let requests = Api::<CertificateSigningRequest>::all(client.clone());
    let Err(error) = bounded(requests.get_opt(PROBE)).await else {
        return Ok(None);
    };
    match error.downcast_ref() {
        Some(kube::Error::Api(status)) if status.code == 401 => {
            Ok(Some(Refusal::from_message(&status.message)))
        }
        Some(kube::Error::Api(status)) if status.code == 403 => Ok(None),
        _ => Err(error),
    }
}

/// Completes when an agent without a usable certificate has been given another token, which it reads only at its
/// start. A repeated `join` changes nothing else, so it restarts no unit.
pub async fn gets_needed_token(agent: &Agent) {
    let Some(file) = &agent.token_file else {
        return std::future::pending().await;
    };
    let certificate = CertificatePurpose::Client.file(&agent.directories.data);
    let known = files::read(file).ok();
    loop {
        tokio::time::sleep(TOKEN_POLL_INTERVAL).await;
        let is_new = files::read(file).is_ok_and(|token| Some(token) != known);
        if is_new && (!certificate.exists() || has_expired(&certificate)) {
            tracing::info!("restarting with the new join token");
            return;
        }
    }
}

/// Whether the file has a certificate, and that has expired.
pub fn has_expired(file: &Path) -> bool {
    let certificate = files::read(file)
        .ok()
        .and_then(|text| PeerIdentity::from_pem(&text));
    certificate.is_some_and(|certificate| certificate.expires_at <= Timestamp::now())
}
