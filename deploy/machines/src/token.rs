//! The join token: `ID.SECRET.AUTHORITY`, followed by `.KEY` for servers and store members.
//!
//! - `ID.SECRET` is a bootstrap token, as in kubeadm.
//! - `AUTHORITY` is the hash of the CA's public key, as in kubeadm's
//!   `--discovery-token-ca-cert-hash`. The machine gets the CA certificate from the server and
//!   checks it against this hash. A [`prepared`] token has a key here.
//! - `KEY` decrypts the files that servers share. The cluster doesn't store this key, so even a user who can
//!   read all Secrets can't read those files.

pub mod prepared;

use anyhow::{Context as _, bail};
use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use sha2::{Digest as _, Sha256};
use std::ffi::OsStr;
use std::str::FromStr;
use support::Random;

const ALPHABET: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789";
const ID: usize = 6;
const SECRET: usize = 16;
/// Length of the key in characters, which gives 134 bits of entropy.
const KEY: usize = 26;
/// Length of a hex-encoded SHA-256 hash.
const AUTHORITY: usize = 64;

/// A join token.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    pub id: String,
    pub secret: String,
    /// Hash of the CA's public key.
    pub authority: String,
    /// Decrypts the files that servers or store members share.
    pub key: Option<String>,
}

impl Token {
    pub fn new(random: &Random, authority: String, with_key: bool) -> Self {
        Self {
            id: random.characters(ALPHABET, ID),
            secret: random.characters(ALPHABET, SECRET),
            authority,
            key: with_key.then(|| random.characters(ALPHABET, KEY)),
        }
    }

    /// Returns the bootstrap token, `ID.SECRET`, which authenticates to the API server.
    pub fn bootstrap(&self) -> String {
        format!("{}.{}", self.id, self.secret)
    }

    /// Formats the whole token. This isn't `Display`, so that tokens aren't logged by accident.
    pub fn text(&self) -> String {
        let key = self.key.iter().map(|key| format!(".{key}")).collect::<String>();
        format!("{}.{}{key}", self.bootstrap(), self.authority)
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Token({}, ..)", self.id)
    }
}

impl FromStr for Token {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        // Strip whitespace, byte order marks and quotes, which editors, terminals and environment
        // files may add.
        let text = text.replace(|c: char| c.is_whitespace() || c == '\u{feff}', "");
        let parts: Vec<&str> = text.trim_matches(['"', '\'']).split('.').collect();
        let plain = |part: &str, length: usize| {
            part.len() == length && part.bytes().all(|byte| ALPHABET.contains(&byte))
        };
        let (id, secret, rest) = match parts.as_slice() {
            [id, secret, rest @ ..] if plain(id, ID) && plain(secret, SECRET) => (id, secret, rest),
            _ => bail!("this isn't a token; `trireme token create` creates one"),
        };
        let (authority, key) = match rest {
            [] => bail!(
                "this token doesn't contain the hash of the cluster's CA; create one with `trireme token create` on a server"
            ),
            [authority] if plain(authority, AUTHORITY) => (authority, None),
            [authority, key] if plain(authority, AUTHORITY) && plain(key, KEY) => (authority, Some(key)),
            _ => bail!("the token is incomplete; copy all of it"),
        };
        Ok(Self {
            id: (*id).to_owned(),
            secret: (*secret).to_owned(),
            authority: (*authority).to_owned(),
            key: key.map(|key| (*key).to_owned()),
        })
    }
}

/// Parses `--token`. Unlike clap's own parsers, it doesn't print the value in its error.
#[derive(Clone)]
pub struct TokenParser;

impl TypedValueParser for TokenParser {
    type Value = Token;

    fn parse_ref(
        &self,
        _: &clap::Command,
        _: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<Token, clap::Error> {
        let token = value.to_string_lossy().parse();
        token.map_err(|why| clap::Error::raw(ErrorKind::ValueValidation, format!("--token: {why}\n")))
    }
}

/// Returns the SHA-256 hash of the public key in a PEM-encoded CA certificate.
pub fn authority_hash(ca_pem: &str) -> anyhow::Result<String> {
    let block = pem::parse(ca_pem).context("failed to parse the CA certificate")?;
    hash_of(block.contents())
}

/// Returns the SHA-256 hash of the public key in a DER-encoded certificate.
pub fn hash_of(der: &[u8]) -> anyhow::Result<String> {
    let (_, certificate) =
        x509_parser::parse_x509_certificate(der).context("failed to parse the certificate as DER")?;
    Ok(hex::encode(Sha256::digest(certificate.public_key().raw)))
}

#[cfg(test)]
mod tests {
    use super::Token;
    use clap::Parser as _;
    use support::Random;
    use trireme_config::configuration::bootstrap_token;

    #[test]
    fn a_token_survives_being_written_down() {
        for with_key in [false, true] {
            let token = Token::new(&Random::seeded(1), "a".repeat(64), with_key);
            assert_eq!(token.text().parse::<Token>().expect("a token"), token);
            assert_eq!(bootstrap_token(&token.text()), token.bootstrap());
            let shown = format!("{token:?}");
            assert!(!shown.contains(&token.secret), "{shown}");
        }
    }

    #[test]
    fn a_token_survives_quotes_and_line_breaks_and_is_never_shown() {
        let token = Token::new(&Random::seeded(1), "a".repeat(64), true);
        let text = token.text();
        let wrapped = format!("\u{feff}\"{}\r\n  {}\"\n", &text[..40], &text[40..]);
        assert_eq!(wrapped.parse::<Token>().expect("a token"), token);
        let line = ["trireme", "join", "m1", "--token", &format!("{text}!")];
        let error = crate::cli::Cli::try_parse_from(line)
            .expect_err("refused")
            .to_string();
        assert!(
            error.contains("incomplete") && !error.contains(&token.secret),
            "{error}"
        );
    }

    #[test]
    fn half_a_token_is_refused_with_a_reason() {
        let token = Token::new(&Random::seeded(1), "a".repeat(64), true).text();
        for (text, reason) in [
            ("hello", "this isn't a token"),
            (&token[..23], "doesn't contain the hash of the cluster's CA"),
            (&token[..token.len() - 1], "incomplete"),
            (&token[..40], "incomplete"),
        ] {
            let error = text.parse::<Token>().expect_err("refused").to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
