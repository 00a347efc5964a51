//! Issues certificates and tokens, and tries them.

use super::api::{Api, text};
use super::model::{Credential, Holder, Step};
use http::Method;
use serde_json::json;
use test_harness::Machine;

/// The exit code of curl after a failed TLS handshake, as with the certificate of another CA.
const HANDSHAKE_FAILED: i32 = 35;

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Verdict {
    Accepted,
    Refused,
}

/// What a client presents.
pub enum Proof {
    /// A certificate and its key, in PEM.
    Certificate(String),
    Token(String),
}

impl Proof {
    pub fn issue((holder, step): Credential, server: &Machine, worker: &Machine) -> Self {
        match holder {
            Holder::User => {
                let script = format!(
                    "cd /var/log; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout user.key \
                     -subj /CN={}/O=system:masters -addext basicConstraints=CA:FALSE \
                     -CA /etc/trireme/ca.crt -CAkey /etc/trireme/ca.key; cat user.key",
                    user(step)
                );
                Self::Certificate(server.run("sh", &["-ec", &script]))
            }
            Holder::Worker => Self::read(worker, &["/var/lib/trireme-agent/pki/kubelet-client.pem"]),
            Holder::ServiceAccount => {
                let request =
                    json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
                let path = "namespaces/default/serviceaccounts/default/token";
                let response = Api::new(server).send(Method::POST, path, &request);
                Self::Token(text(&response["status"]["token"]).to_owned())
            }
            Holder::JoinToken => {
                let token = server.trireme("token create");
                Self::Token(token.split('.').take(2).collect::<Vec<_>>().join("."))
            }
        }
    }

    pub fn for_administrator(server: &Machine) -> Self {
        Self::read(server, &["/etc/trireme/admin.crt", "/etc/trireme/admin.key"])
    }

    fn read(machine: &Machine, files: &[&str]) -> Self {
        let read = |file: &&str| std::fs::read_to_string(machine.path(file)).expect(file);
        Self::Certificate(files.iter().map(read).collect())
    }

    /// Succeeds if a request from `client` gets this verdict. A server that is away hasn't refused anything.
    pub fn gets(&self, expected: Verdict, client: &Machine, url: &str) -> Result<(), String> {
        let [flag, value] = match self {
            Self::Certificate(pem) => {
                let file = "/var/log/client.pem";
                std::fs::write(client.path(file), pem).expect("written");
                ["--cert", file]
            }
            Self::Token(token) => ["--oauth2-bearer", token],
        };
        // With TLS 1.3, the client's handshake ends before the server has checked the certificate.
        let flags = [
            "-sSk",
            "--tls-max",
            "1.2",
            "-m90",
            "-o/dev/null",
            "-w%{http_code}",
        ];
        let output = client.output("curl", &[&flags[..], &[flag, value, url]].concat());
        let verdict = match (output.status.code(), output.stdout.as_slice()) {
            (_, b"200") => Verdict::Accepted,
            (_, b"401") | (Some(HANDSHAKE_FAILED), _) => Verdict::Refused,
            _ => return Err(format!("{url}: {output:?}")),
        };
        (verdict == expected)
            .then_some(())
            .ok_or(format!("{url}: {verdict:?}"))
    }
}

pub fn user(step: Step) -> String {
    format!("user-{step}")
}

pub fn api_of(server: &Machine) -> String {
    format!("https://{}:6443/api", server.address)
}

pub fn agent_of(worker: &Machine) -> String {
    format!("https://{}:10250/pods", worker.address)
}
