//! Reads X.509 certificates.

use anyhow::{Context as _, ensure};
use apiserver_server::private_key;
use jiff::Timestamp;
use std::net::IpAddr;
use trireme_tls::{BACKDATING, peer_identity};
use x509_parser::extensions::GeneralName;

/// The fields of an X.509 certificate that [`super::Pki`] uses.
pub(super) struct Certificate {
    /// Start of the validity period, in seconds since the Unix epoch.
    pub from: i64,
    pub until: i64,
    /// The time of issue, which is later than `from` if the certificate is backdated.
    issued: i64,
    pub names: Vec<String>,
    pub organizations: Vec<String>,
    /// The DER-encoded subject name.
    subject: Vec<u8>,
    issuer: Vec<u8>,
    public_key: Vec<u8>,
}

/// Returns the subject alternative names of the first certificate in a PEM text.
pub fn names_in(certificate_pem: &str) -> anyhow::Result<Vec<String>> {
    Ok(Certificate::parse(certificate_pem)?.names)
}

/// Whether a private key belongs to the first certificate in a PEM text.
pub fn is_key_of(key_pem: &str, certificate_pem: &str) -> anyhow::Result<bool> {
    Ok(private_key(key_pem)?.public_key_raw() == Certificate::parse(certificate_pem)?.public_key)
}

/// Whether the first CA in `authority_pem` issued the first certificate in `certificate_pem`.
/// Compares names only, not signatures.
pub fn is_issued_by(certificate_pem: &str, authority_pem: &str) -> anyhow::Result<bool> {
    let authority = Certificate::parse(authority_pem)?;
    Ok(Certificate::parse(certificate_pem)?.issuer == authority.subject)
}

impl Certificate {
    /// Parses the first certificate in a PEM text.
    pub fn parse(pem: &str) -> anyhow::Result<Self> {
        let block = pem::parse(pem).context("failed to parse the certificate as PEM")?;
        let (_, certificate) = x509_parser::parse_x509_certificate(block.contents())
            .context("failed to parse the certificate as DER")?;
        let validity = certificate.validity();
        let from = validity.not_before.timestamp();
        let until = validity.not_after.timestamp();
        ensure!(until > from, "the certificate expires before it becomes valid");
        let names = certificate.subject_alternative_name()?;
        let names = names.iter().flat_map(|names| &names.value.general_names);
        Ok(Self {
            from,
            until,
            issued: peer_identity(block.contents()).map_or(from, |identity| identity.issued_at.as_second()),
            names: names.filter_map(name).collect(),
            organizations: certificate
                .subject()
                .iter_organization()
                .filter_map(|name| Some(name.as_str().ok()?.to_owned()))
                .collect(),
            subject: certificate.subject().as_raw().to_vec(),
            issuer: certificate.issuer().as_raw().to_vec(),
            public_key: certificate.public_key().subject_public_key.data.to_vec(),
        })
    }

    /// Returns the seconds for which it was issued, without more than the usual backdating.
    pub fn lifetime(&self) -> i64 {
        let start = (self.issued - BACKDATING.as_secs()).max(self.from);
        // One that follows a revocation from the future may state a time of issue after its own end.
        self.until
            - if self.issued < self.until {
                start
            } else {
                self.from
            }
    }

    pub fn is_early(&self, now: Timestamp) -> bool {
        now.as_second() < self.from
    }

    /// Whether less than a third of its lifetime is left, or it isn't valid yet.
    pub fn is_due(&self, now: Timestamp) -> bool {
        self.is_early(now) || self.until - now.as_second() < self.lifetime() / 3
    }
}

fn name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => <[u8; 4]>::try_from(*bytes)
                .ok()
                .map(|bytes| IpAddr::from(bytes).to_string()),
            _ => <[u8; 16]>::try_from(*bytes)
                .ok()
                .map(|bytes| IpAddr::from(bytes).to_string()),
        },
        _ => None,
    }
}
