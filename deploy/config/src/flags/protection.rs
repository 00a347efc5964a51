//! Flags of the API server for authentication, encryption, the audit log and traces, with upstream's names.

use super::reviewers::Reviewers;
use anyhow::Context as _;
use apiserver_server::{ApiServer, AuditLog, EncryptionProviders, OidcConfig};
use clap::Args;
use serde::Serialize;
use std::path::{Path, PathBuf};
use trireme_host::files::read;

/// Paths of the system CA bundle on Debian, Red Hat and other distributions.
const AUTHORITIES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

#[derive(Debug, Clone, Default, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Protection {
    /// Audit policy: a file with a Policy of audit.k8s.io/v1
    #[arg(long, value_name = "FILE", requires = "audit_log_path")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit_policy_file: Option<PathBuf>,
    /// File for the audit log
    #[arg(long, value_name = "FILE", requires = "audit_policy_file")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit_log_path: Option<PathBuf>,
    /// URL of the OpenID Connect issuer whose ID tokens are accepted
    #[arg(long, value_name = "URL", requires = "oidc_client_id")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc_issuer_url: Option<String>,
    /// Client id that the ID tokens must be issued for
    #[arg(long, value_name = "ID", requires = "oidc_issuer_url")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc_client_id: Option<String>,
    /// Certificate authorities for the issuer [default: those of the machine]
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
    /// Keys that encrypt objects in the store: a file with an EncryptionConfiguration
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption_provider_config: Option<PathBuf>,
    /// Where traces go: a file with a TracingConfiguration. OTEL_EXPORTER_OTLP_ENDPOINT enables them as well
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tracing_config_file: Option<PathBuf>,
    #[command(flatten)]
    #[serde(flatten)]
    pub reviewers: Reviewers,
}

impl Protection {
    /// Configures the server according to these flags.
    pub fn apply(&self, mut server: ApiServer) -> anyhow::Result<ApiServer> {
        if let (Some(policy), Some(log)) = (&self.audit_policy_file, &self.audit_log_path) {
            let audit = AuditLog::open(&read(policy)?, log);
            server = server.with_audit(
                audit.with_context(|| format!("failed to apply the audit policy {}", policy.display()))?,
            );
        }
        let providers = encryption_providers(self.encryption_provider_config.as_deref())?;
        server = self
            .reviewers
            .apply(server.with_encryption_providers(providers))?;
        let (Some(issuer), Some(client_id)) = (&self.oidc_issuer_url, &self.oidc_client_id) else {
            return Ok(server);
        };
        let claims = self.oidc_required_claims.iter().map(|claim| {
            let (name, value) = claim
                .split_once('=')
                .with_context(|| format!("--oidc-required-claim {claim:?} isn't CLAIM=VALUE"))?;
            Ok((name.to_owned(), value.to_owned()))
        });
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
            required_claims: claims.collect::<anyhow::Result<_>>()?,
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
