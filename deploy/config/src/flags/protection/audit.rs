//! Flags for the size and the retention of the audit log, and the log of a hardened server.

use super::Protection;
use anyhow::Context as _;
use apiserver_server::{AuditLog, AuditRotation};
use clap::Args;
use serde::Serialize;
use std::path::PathBuf;
use trireme_host::files;

const HARDENED_POLICY: &str = include_str!("audit-policy.yaml");
const HARDENED_DIRECTORY: &str = "/var/log/trireme-audit";
/// Replaces that directory for the server of a local cluster, which shares the host's `/var/log` with all others.
pub const LOCAL_AUDIT_DIRECTORY: &str = "TRIREME_LOCAL_AUDIT_DIRECTORY";

#[derive(Debug, Clone, Copy, Default, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct AuditRetention {
    /// Days for which rotated audit logs are kept; 0 for no limit [default: 0; upstream: 366]
    #[arg(long, value_name = "DAYS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit_log_maxage: Option<u32>,
    /// Number of rotated audit logs that are kept; 0 for no limit [default: 100, or as many as fit into an eighth of the disk, but at least 10]
    #[arg(long, value_name = "NUMBER")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit_log_maxbackup: Option<u32>,
    /// Size in MiB at which the audit log is rotated; 0 for never [default: 100, or less on a small disk]
    #[arg(long, value_name = "MIB")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit_log_maxsize: Option<u32>,
}

/// Opens the audit log, if the flags ask for one.
pub(super) fn open(flags: &Protection) -> anyhow::Result<Option<AuditLog>> {
    let (policy, name) = match &flags.audit_policy_file {
        Some(file) => (files::read(file)?, file.display().to_string()),
        None if flags.hardened => (HARDENED_POLICY.to_owned(), "of --hardened".to_owned()),
        None => return Ok(None),
    };
    let log = match &flags.audit_log_path {
        Some(path) => path.clone(),
        None if flags.hardened => {
            let directory = std::env::var_os(LOCAL_AUDIT_DIRECTORY);
            let directory = directory.map_or_else(|| HARDENED_DIRECTORY.into(), PathBuf::from);
            files::private_directory(&directory)?;
            directory.join("audit.log")
        }
        None => return Ok(None),
    };
    let rotation = AuditRotation {
        max_mebibytes: flags.audit_retention.audit_log_maxsize,
        max_backups: flags.audit_retention.audit_log_maxbackup,
        max_days: flags.audit_retention.audit_log_maxage,
    };
    let opened = AuditLog::open_with(&policy, &log, rotation);
    opened
        .map(Some)
        .with_context(|| format!("failed to apply the audit policy {name}"))
}

#[cfg(test)]
mod tests {
    use crate::saved::server_of;

    #[test]
    fn only_a_hardened_server_can_do_without_a_policy_or_a_path() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = format!("audit-log-path: {}/log", directory.path().display());
        let read = |more: &str| server_of(&format!("pki: /p\naddress: 10.0.0.1\n{more}"));
        assert!(read(&path).is_err() && read("audit-policy-file: /f").is_err());
        read("hardened: true\naudit-policy-file: /f").expect("accepted");
        let server = read(&format!("hardened: true\n{path}")).expect("accepted");
        assert!(
            super::open(&server.protection)
                .expect("the built-in policy")
                .is_some()
        );
    }
}
