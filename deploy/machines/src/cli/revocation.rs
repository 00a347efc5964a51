//! The command lines that revoke certificates.

use crate::cli::{Naming, Output};
use anyhow::ensure;
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand};
use std::path::{Path, PathBuf};

const DIRECTORY: &str = "/etc/trireme";
const SELECTORS: [&str; 4] = ["certificate", "serial", "user", "node"];

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Revoke a client certificate, or all certificates issued so far to a user or a node
    #[command(group = ArgGroup::new("selected").args(SELECTORS).required(true))]
    Revoke(Revoke),
    /// List the revocations
    Revoked {
        /// Directory with this server's keys
        #[arg(long, value_name = "DIRECTORY", default_value = DIRECTORY)]
        pki: PathBuf,
        /// Format of the output
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
        #[command(flatten)]
        naming: Naming,
    },
    /// Undo a revocation
    #[command(group = ArgGroup::new("selected").args(SELECTORS).arg("all").required(true))]
    Unrevoke {
        #[command(flatten)]
        selection: Selection,
        /// Clear the revocation list, even if it is damaged
        #[arg(long)]
        all: bool,
        /// Directory with this server's keys
        #[arg(long, value_name = "DIRECTORY", default_value = DIRECTORY)]
        pki: PathBuf,
        #[command(flatten)]
        naming: Naming,
    },
}

impl Command {
    /// Returns the value of `--pki`.
    pub fn pki(&self) -> &Path {
        match self {
            Self::Revoke(Revoke { pki, .. }) | Self::Revoked { pki, .. } | Self::Unrevoke { pki, .. } => pki,
        }
    }
}

#[derive(Debug, Args)]
pub struct Revoke {
    #[command(flatten)]
    pub selection: Selection,
    /// Reason to record in the revocation list
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
    /// Directory with this server's keys
    #[arg(long, value_name = "DIRECTORY", default_value = DIRECTORY)]
    pub pki: PathBuf,
    #[command(flatten)]
    pub naming: Naming,
}

#[derive(Debug, Args)]
pub struct Selection {
    /// A certificate in PEM, or a kubeconfig with one
    #[arg(long, value_name = "FILE")]
    pub certificate: Option<PathBuf>,
    /// Serial number of a certificate, in hexadecimal digits as `openssl x509 -serial` prints it
    #[arg(long, value_name = "HEX", value_parser = serial)]
    pub serial: Option<String>,
    /// Name of a user, which is the common name of their certificates
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub user: Option<String>,
    /// Name of a node
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub node: Option<String>,
}

#[derive(Debug, Args)]
pub struct Remove {
    /// Name of its node, or a name or address from `trireme server list`
    pub name: String,
    /// Allow it to be a server or a store member
    #[arg(long)]
    pub server: bool,
    /// Remove it even if it is running; its pods then keep running until you stop the machine
    #[arg(long)]
    pub force: bool,
    /// Directory with this server's keys
    #[arg(long, value_name = "DIRECTORY", default_value = DIRECTORY)]
    pub pki: PathBuf,
    #[command(flatten)]
    pub naming: Naming,
}

/// Returns a serial number in the form in which API servers compare it.
fn serial(text: &str) -> anyhow::Result<String> {
    let digits = text.strip_prefix("serial=").unwrap_or(text).replace(':', "");
    ensure!(
        !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_hexdigit()),
        "expected hexadecimal digits"
    );
    let significant = digits.trim_start_matches('0').to_ascii_lowercase();
    Ok(if significant.is_empty() {
        "0".to_owned()
    } else {
        significant
    })
}

#[cfg(test)]
mod tests {
    use super::serial;

    #[test]
    fn a_serial_number_is_read_in_the_forms_of_openssl() {
        for text in ["0A1B", "serial=0A1B", "00:0a:1b", "a1b"] {
            assert_eq!(serial(text).expect(text), "a1b");
        }
        assert_eq!(serial("00").expect("zero"), "0");
        assert!(serial("").is_err() && serial("ann").is_err() && serial("-1").is_err());
    }
}
