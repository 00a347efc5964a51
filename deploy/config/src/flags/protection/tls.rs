//! Flags for the TLS versions and cipher suites of the API server's port.

use anyhow::{bail, ensure};
use clap::{Args, ValueEnum};
use kvstore_cli::UNSOUND_SUITES;
use serde::Serialize;
use trireme_tls::{TlsPolicy, TlsVersion, is_cipher_suite};

#[derive(Debug, Clone, Default, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct TlsFlags {
    /// Minimum TLS version of the API server [default: VersionTLS12; with --hardened VersionTLS13]
    #[arg(long, value_name = "VERSION", value_enum)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_min_version: Option<MinVersion>,
    /// Cipher suites that the API server may use with TLS 1.2, by their IANA names; weak ones are never used
    /// [default: all others]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tls_cipher_suites: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
pub enum MinVersion {
    #[value(name = "VersionTLS12")]
    #[serde(rename = "VersionTLS12")]
    Tls12,
    #[value(name = "VersionTLS13")]
    #[serde(rename = "VersionTLS13")]
    Tls13,
}

impl TlsFlags {
    pub(super) fn policy(&self, hardened: bool) -> anyhow::Result<TlsPolicy> {
        let min = match (self.tls_min_version, hardened) {
            (Some(MinVersion::Tls13), _) | (None, true) => TlsVersion::V1_3,
            (Some(MinVersion::Tls12), _) | (None, false) => TlsVersion::V1_2,
        };
        let mut cipher_suites = Vec::new();
        for name in &self.tls_cipher_suites {
            // Go also accepts the two ChaCha20 suites without the name of their hash.
            let hash = if name.ends_with("_POLY1305") {
                "_SHA256"
            } else {
                ""
            };
            let name = format!("{name}{hash}");
            if is_cipher_suite(&name) {
                cipher_suites.push(name);
            } else if !UNSOUND_SUITES.contains(&name.as_str()) {
                bail!("--tls-cipher-suites: Cipher suite {name} not supported or doesn't exist");
            }
        }
        ensure!(
            cipher_suites.is_empty() == self.tls_cipher_suites.is_empty(),
            "--tls-cipher-suites has only weak suites, which are never used"
        );
        Ok(TlsPolicy {
            min: Some(min),
            cipher_suites,
            ..TlsPolicy::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{MinVersion, TlsFlags, TlsVersion};

    #[test]
    fn a_given_version_takes_precedence_over_the_hardened_one() {
        let min = |tls_min_version, hardened| {
            let flags = TlsFlags {
                tls_min_version,
                ..TlsFlags::default()
            };
            flags.policy(hardened).expect("good").min
        };
        assert_eq!(min(None, false), Some(TlsVersion::V1_2));
        assert_eq!(min(None, true), Some(TlsVersion::V1_3));
        assert_eq!(min(Some(MinVersion::Tls12), true), Some(TlsVersion::V1_2));
    }

    #[test]
    fn weak_suites_are_left_out_and_unknown_ones_are_refused() {
        let suites = |names: &str| {
            let flags = TlsFlags {
                tls_cipher_suites: names.split(',').map(str::to_owned).collect(),
                ..TlsFlags::default()
            };
            flags
                .policy(false)
                .ok()
                .map(|policy| policy.cipher_suites.join(","))
        };
        assert_eq!(
            suites("TLS_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305").as_deref(),
            Some("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256")
        );
        assert_eq!(suites("TLS_RSA_WITH_AES_128_GCM_SHA256"), None);
        assert_eq!(suites("TLS_AES_128_GCM_SHA256,TLS_NONSENSE"), None);
    }
}
