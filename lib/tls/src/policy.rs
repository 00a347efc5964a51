//! Requirements for a handshake: versions, cipher suites, names of the peer.

use super::TlsError;
use rustls::crypto::CryptoProvider;
use rustls::{SupportedCipherSuite, SupportedProtocolVersion, version};
use std::sync::Arc;

/// A version of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    V1_2,
    V1_3,
}

/// Names that the peer's certificate must have, in addition to being trusted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Allowed {
    #[default]
    Anyone,
    /// The certificate's common name must be one of these.
    CommonNames(Vec<String>),
    /// The certificate must be valid for one of these DNS names or IP addresses.
    Hostnames(Vec<String>),
}

/// The allowed TLS versions, cipher suites and peer names.
#[derive(Debug, Clone, Default)]
pub struct TlsPolicy {
    /// The lowest version; by default 1.2.
    pub min: Option<TlsVersion>,
    /// The highest version; by default the newest.
    pub max: Option<TlsVersion>,
    /// Cipher suites for TLS 1.2 by their IANA names, in order of preference.
    /// An empty list allows all secure suites. The suites of TLS 1.3 aren't configurable.
    pub cipher_suites: Vec<String>,
    pub allowed: Allowed,
}

impl TlsPolicy {
    pub(super) fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let min = self.min.unwrap_or(TlsVersion::V1_2);
        let max = self.max.unwrap_or(TlsVersion::V1_3);
        [
            (TlsVersion::V1_3, &version::TLS13),
            (TlsVersion::V1_2, &version::TLS12),
        ]
        .into_iter()
        .filter(|(version, _)| (min..=max).contains(version))
        .map(|(_, version)| version)
        .collect()
    }

    pub(super) fn provider(&self) -> Result<Arc<CryptoProvider>, TlsError> {
        let mut provider = crypto_provider();
        if !self.cipher_suites.is_empty() {
            let known = std::mem::take(&mut provider.cipher_suites);
            provider
                .cipher_suites
                .extend(known.iter().filter(|suite| is_tls13(suite)));
            for name in &self.cipher_suites {
                let suite = known
                    .iter()
                    .find(|suite| suite_name(suite) == *name)
                    .ok_or_else(|| TlsError::CipherSuite(name.clone()))?;
                if !is_tls13(suite) {
                    provider.cipher_suites.push(*suite);
                }
            }
        }
        Ok(Arc::new(provider))
    }
}

/// Returns the algorithms of every TLS connection.
pub fn crypto_provider() -> CryptoProvider {
    CryptoProvider {
        kx_groups: super::key_exchange::GROUPS.to_vec(),
        ..rustls::crypto::aws_lc_rs::default_provider()
    }
}

/// Whether there is a cipher suite with this IANA name that can be selected.
pub fn is_cipher_suite(name: &str) -> bool {
    crypto_provider()
        .cipher_suites
        .iter()
        .any(|suite| suite_name(suite) == name)
}

fn is_tls13(suite: &SupportedCipherSuite) -> bool {
    suite.tls13().is_some()
}

/// Returns a suite's IANA name. rustls uses its own prefix for the suites of TLS 1.3.
fn suite_name(suite: &SupportedCipherSuite) -> String {
    let name = suite.suite().as_str().unwrap_or_default();
    name.replacen("TLS13_", "TLS_", 1)
}

#[cfg(test)]
mod tests {
    use super::{TlsPolicy, TlsVersion, is_cipher_suite};

    #[test]
    fn versions_are_bounded_on_both_sides() {
        let count = |min, max| {
            TlsPolicy {
                min,
                max,
                ..TlsPolicy::default()
            }
            .versions()
            .len()
        };
        assert_eq!(count(None, None), 2);
        assert_eq!(count(Some(TlsVersion::V1_3), None), 1);
        assert_eq!(count(None, Some(TlsVersion::V1_2)), 1);
    }

    #[test]
    fn suites_of_1_2_are_chosen_and_those_of_1_3_stay() {
        let policy = |names: &[&str]| TlsPolicy {
            cipher_suites: names.iter().map(|name| (*name).to_owned()).collect(),
            ..TlsPolicy::default()
        };
        let chosen = policy(&["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"])
            .provider()
            .expect("a suite");
        assert_eq!(chosen.cipher_suites.len(), 4);
        assert!(policy(&["TLS_RSA_WITH_RC4_128_SHA"]).provider().is_err());
        assert!(is_cipher_suite("TLS_AES_128_GCM_SHA256"));
        assert!(!is_cipher_suite("TLS_RSA_WITH_AES_128_CBC_SHA"));
    }
}
