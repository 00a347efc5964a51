//! The built-in signers, and the requests that each of them accepts.
//! Source: `pkg/apis/certificates/helpers.go`, `pkg/controller/certificates/signer/signer.go` (1.36).

use k8s_openapi::api::certificates::v1::CertificateSigningRequestSpec;
use std::collections::BTreeSet;
use trireme_tls::{AltName, SigningRequest, SigningRequestError};

pub const NODES: &str = "system:nodes";
pub const DIGITAL_SIGNATURE: &str = "digital signature";
pub const KEY_ENCIPHERMENT: &str = "key encipherment";
const CLIENT_AUTH: &str = "client auth";
const SERVER_AUTH: &str = "server auth";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signer {
    Client,
    KubeletClient,
    KubeletServing,
}

/// Why a signer rejects a CSR. The messages are upstream's.
#[derive(Debug, thiserror::Error)]
pub enum ValidationError {
    #[error(transparent)]
    Unreadable(#[from] SigningRequestError),
    #[error("subject organization is not system:nodes")]
    Organization,
    #[error("subject common name does not begin with system:node:")]
    CommonName,
    #[error("DNS or IP subjectAltName is required")]
    NoAltName,
    #[error("{0} subjectAltNames are not allowed")]
    AltName(&'static str),
    #[error("usages did not match [{0}]")]
    Usages(String),
    #[error("invalid usage for client certificate: {0}")]
    ClientUsage(String),
    #[error("missing required usage for client certificate: client auth")]
    NoClientAuth,
}

impl Signer {
    /// The signer that the CSR names, or `None` if it isn't built in.
    pub fn from_spec(spec: &CertificateSigningRequestSpec) -> Option<Self> {
        match spec.signer_name.as_str() {
            "kubernetes.io/kube-apiserver-client" => Some(Self::Client),
            "kubernetes.io/kube-apiserver-client-kubelet" => Some(Self::KubeletClient),
            "kubernetes.io/kubelet-serving" => Some(Self::KubeletServing),
            _ => None,
        }
    }

    /// Parses the CSR and validates it against this signer's rules.
    pub fn check(self, spec: &CertificateSigningRequestSpec) -> Result<SigningRequest, ValidationError> {
        let content = SigningRequest::parse(&spec.request.0)?;
        match self {
            Self::Client => check_client_usages(&usages(spec))?,
            Self::KubeletClient => {
                check_node(&content, &["DNS", "Email", "IP", "URI"])?;
                check_node_usages(usages(spec), CLIENT_AUTH)?;
            }
            Self::KubeletServing => {
                check_node(&content, &["Email", "URI"])?;
                if content.alt_names.is_empty() {
                    return Err(ValidationError::NoAltName);
                }
                check_node_usages(usages(spec), SERVER_AUTH)?;
            }
        }
        Ok(content)
    }
}

pub fn usages(spec: &CertificateSigningRequestSpec) -> BTreeSet<&str> {
    spec.usages.iter().flatten().map(String::as_str).collect()
}

/// The node that the certificate is for.
pub fn node_name(content: &SigningRequest) -> Option<&str> {
    content.subject.common_name()?.strip_prefix("system:node:")
}

fn check_node(content: &SigningRequest, forbidden: &[&'static str]) -> Result<(), ValidationError> {
    if content.subject.organizations() != [NODES] {
        return Err(ValidationError::Organization);
    }
    let mut kinds = content.alt_names.iter().map(|name| match name {
        AltName::Dns(_) => "DNS",
        AltName::Email(_) => "Email",
        AltName::Ip(_) => "IP",
        AltName::Uri(_) => "URI",
    });
    if let Some(kind) = kinds.find(|kind| forbidden.contains(kind)) {
        return Err(ValidationError::AltName(kind));
    }
    node_name(content).map(drop).ok_or(ValidationError::CommonName)
}

fn check_node_usages<'a>(mut usages: BTreeSet<&'a str>, purpose: &'a str) -> Result<(), ValidationError> {
    let expected = BTreeSet::from([DIGITAL_SIGNATURE, KEY_ENCIPHERMENT, purpose]);
    // This usage is optional, because only RSA keys have it.
    usages.insert(KEY_ENCIPHERMENT);
    if usages != expected {
        return Err(ValidationError::Usages(
            expected.into_iter().collect::<Vec<_>>().join(" "),
        ));
    }
    Ok(())
}

fn check_client_usages(usages: &BTreeSet<&str>) -> Result<(), ValidationError> {
    let allowed = BTreeSet::from([DIGITAL_SIGNATURE, KEY_ENCIPHERMENT, CLIENT_AUTH]);
    if let Some(other) = usages.difference(&allowed).next() {
        return Err(ValidationError::ClientUsage((*other).to_owned()));
    }
    if !usages.contains(CLIENT_AUTH) {
        return Err(ValidationError::NoClientAuth);
    }
    Ok(())
}
