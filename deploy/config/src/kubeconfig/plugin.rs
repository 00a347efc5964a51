//! Runs a kubeconfig's credential plugin. Follows `client-go/plugin/pkg/client/auth/exec` (Kubernetes 1.36).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kubeclient::Credentials;
use kubeconfig::Exec;
use serde_json::{Value, json};
use std::io::{self, IsTerminal as _};
use std::process::{Command, ExitStatus, Stdio};
use trireme_tls::Identity;

/// No error quotes the plugin's output, which may hold credentials.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("failed to run the credential plugin {0}")]
    Start(String, #[source] io::Error),
    #[error("the credential plugin {0} failed ({1})")]
    Failed(String, ExitStatus),
    #[error("the credential plugin {0} printed no ExecCredential with a token or a certificate")]
    NoCredentials(String),
}

pub(super) fn credentials(exec: &Exec, server: &str, ca_pem: &str) -> Result<Credentials, Error> {
    let name = || exec.command.clone();
    let is_interactive = exec.interactive_mode != "Never" && io::stdin().is_terminal();
    let mut spec = json!({"interactive": is_interactive});
    if exec.provide_cluster_info {
        spec["cluster"] = json!({"server": server, "certificate-authority-data": STANDARD.encode(ca_pem)});
    }
    let request = json!({"apiVersion": exec.api_version, "kind": "ExecCredential", "spec": spec});
    let output = Command::new(&exec.command)
        .args(exec.args.iter().flatten())
        .envs(
            exec.env
                .iter()
                .flatten()
                .map(|variable| (&variable.name, &variable.value)),
        )
        .env("KUBERNETES_EXEC_INFO", request.to_string())
        .stdin(if is_interactive {
            Stdio::inherit()
        } else {
            Stdio::null()
        })
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| Error::Start(name(), error))?;
    if !output.status.success() {
        return Err(Error::Failed(name(), output.status));
    }
    let response: Value = serde_json::from_slice(&output.stdout).map_err(|_| Error::NoCredentials(name()))?;
    let field = |key: &str| {
        response["status"][key]
            .as_str()
            .filter(|text| !text.is_empty())
            .map(str::to_owned)
    };
    match (
        field("clientCertificateData"),
        field("clientKeyData"),
        field("token"),
    ) {
        (Some(cert_pem), Some(key_pem), _) => Ok(Credentials::Certificate(Identity { cert_pem, key_pem })),
        (_, _, Some(token)) => Ok(Credentials::Token(token)),
        _ => Err(Error::NoCredentials(name())),
    }
}
