//! Flags of the API server for authentication, admission, TLS, encryption, the audit log and traces, with
//! upstream's names.

mod audit;
mod tls;

pub use audit::LOCAL_AUDIT_DIRECTORY;

use super::reviewers::Reviewers;
use anyhow::Context as _;
use apiserver_server::{ApiServer, EncryptionProviders, OidcConfig, UntimelyRenewal};
use clap::{ArgGroup, Args};
use serde::Serialize;
use std::path::{Path, PathBuf};
use trireme_host::files::read;

const HARDENED_ADMISSION: &str = include_str!("protection/admission.yaml");
/// Paths of the system CA bundle on Debian, Red Hat and other distributions.
const AUTHORITIES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

#[derive(Debug, Clone, Default, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
#[command(
    group = ArgGroup::new("audit_policy").args(["audit_policy_file", "hardened"]).multiple(true),
    group = ArgGroup::new("audit_log").args(["audit_log_path", "hardened"]).multiple(true)
)]
pub struct Protection {
    /// Stricter defaults: the Pod Security level baseline, an audit log, TLS 1.3, and a sandbox
    /// for the server's unit
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hardened: bool,
    /// Settings of admission plugins, such as PodSecurity: a file with an AdmissionConfiguration
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admission_control_config_file: Option<PathBuf>,
    #[command(flatten)]
    #[serde(flatten)]
    pub tls: tls::TlsFlags,
    /// Audit policy: a file with a Policy of audit.k8s.io/v1
    #[arg(long, value_name = "FILE", requires = "audit_log")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit_policy_file: Option<PathBuf>,
    /// File for the audit log
    #[arg(long, value_name = "FILE", requires = "audit_policy")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit_log_path: Option<PathBuf>,
    #[command(flatten)]
    #[serde(flatten)]
    pub audit_retention: audit::AuditRetention,
    /// URL of the OpenID Connect issuer whose ID tokens are accepted
    #[arg(long, value_name = "URL", requires = "oidc_client_id")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc_issuer_url: Option<String>,
    /// Client id that the ID tokens must be issued for
    #[arg(long, value_name = "ID", requires = "oidc_issuer_url")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc_client_id: Option<String>,
    /// CA certificates that verify the OIDC issuer [default: those of the machine]
    #[arg(long, value_name = "FILE", requires = "oidc_issuer_url")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc_ca_file: Option<PathBuf>,
    /// Claim with the user's name [default: sub]
    #[arg(long, value_name = "CLAIM", requires = "oidc_issuer_url")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc_username_claim: Option<String>,
    /// Prefix for user names; `-` for none [default: the issuer and #, except for the claim email]
    #[arg(
        long,
        value_name = "TEXT",
        requires = "oidc_issuer_url",
        allow_hyphen_values = true
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc_username_prefix: Option<String>,
    /// Claim with the user's groups
    #[arg(long, value_name = "CLAIM", requires = "oidc_issuer_url")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc_groups_claim: Option<String>,
    /// Prefix for group names
    #[arg(long, value_name = "TEXT", requires = "oidc_issuer_url")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc_groups_prefix: Option<String>,
    /// Claim that a token must have; repeatable
    #[arg(
        long = "oidc-required-claim",
        value_name = "CLAIM=VALUE",
        requires = "oidc_issuer_url"
    )]
    #[serde(rename = "oidc-required-claim", skip_serializing_if = "Vec::is_empty")]
    pub oidc_required_claims: Vec<String>,
    /// Encryption at rest: a file with an EncryptionConfiguration
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption_provider_config: Option<PathBuf>,
    /// OpenTelemetry tracing: a file with a TracingConfiguration. OTEL_EXPORTER_OTLP_ENDPOINT enables it as
    /// well
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tracing_config_file: Option<PathBuf>,
    #[command(flatten)]
    #[serde(flatten)]
    pub reviewers: Reviewers,
}

impl Protection {
    /// Returns these flags, with `--hardened` if `hardened` is set.
    #[must_use]
    pub fn or_hardened(mut self, hardened: bool) -> Self {
        self.hardened |= hardened;
        self
    }

    /// Returns which certificates of nodes may ask for a successor although they aren't valid.
    pub fn untimely_renewal(&self) -> UntimelyRenewal {
        if self.hardened {
            UntimelyRenewal::Early
        } else {
            UntimelyRenewal::EarlyAndExpired
        }
    }

    /// Validates the flags that name no file.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        self.tls.policy(self.hardened)?;
        self.required_claims().try_for_each(|claim| claim.map(drop))
    }

    fn required_claims(&self) -> impl Iterator<Item = anyhow::Result<(String, String)>> {
        self.oidc_required_claims.iter().map(|claim| {
            let (name, value) = claim
                .split_once('=')
                .with_context(|| format!("--oidc-required-claim {claim:?} isn't CLAIM=VALUE"))?;
            Ok((name.to_owned(), value.to_owned()))
        })
    }

    /// Configures the server according to these flags.
    pub fn apply(&self, mut server: ApiServer) -> anyhow::Result<ApiServer> {
        if self.hardened {
            server = server.with_admission_config(HARDENED_ADMISSION, Path::new("/"))?;
        }
        if let Some(file) = self.admission_control_config_file.as_deref() {
            server = server
                .with_admission_config(&read(file)?, file.parent().unwrap_or(file))
                .with_context(|| format!("failed to use the admission configuration {}", file.display()))?;
        }
        server = server.with_tls_policy(self.tls.policy(self.hardened)?)?;
        if let Some(log) = audit::open(self)? {
            server = server.with_audit(log);
        }
        let providers = encryption_providers(self.encryption_provider_config.as_deref())?;
        server = self
            .reviewers
            .apply(server.with_encryption_providers(providers))?;
        let (Some(issuer), Some(client_id)) = (&self.oidc_issuer_url, &self.oidc_client_id) else {
            return Ok(server);
        };
        let prefix = self.oidc_username_prefix.clone();
        server.with_oidc(&OidcConfig {
            issuer: issuer.clone(),
            client_id: client_id.clone(),
            ca_pem: match &self.oidc_ca_file {
                Some(file) => read(file)?,
                None => authorities()?,
            },
            username_claim: self
                .oidc_username_claim
                .clone()
                .unwrap_or_else(|| "sub".to_owned()),
            username_prefix: prefix.map(|prefix| if prefix == "-" { String::new() } else { prefix }),
            groups_claim: self.oidc_groups_claim.clone(),
            groups_prefix: self.oidc_groups_prefix.clone().unwrap_or_default(),
            required_claims: self.required_claims().collect::<anyhow::Result<_>>()?,
        })
    }
}

/// Reads the file that `--encryption-provider-config` names. Without a file, there are no providers.
pub(crate) fn encryption_providers(file: Option<&Path>) -> anyhow::Result<EncryptionProviders> {
    let Some(file) = file else {
        return Ok(EncryptionProviders::default());
    };
    let providers = EncryptionProviders::parse(&read(file)?);
    providers.with_context(|| format!("failed to use the encryption configuration {}", file.display()))
}

fn authorities() -> anyhow::Result<String> {
    let found = AUTHORITIES
        .iter()
        .find_map(|path| std::fs::read_to_string(path).ok());
    found.context("this machine has no list of certificate authorities: name one with --oidc-ca-file")
}
