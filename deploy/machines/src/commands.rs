//! The async commands that other crates run. They are boxed, so that what they share is compiled
//! only in this crate.

use crate::access::Access;
use crate::backup::examine::Open;
use crate::cli::operations::{Key, ListBackups, Restore, Save, Schedule, Verify};
use crate::convergence::apply::Options;
use crate::doctor::Doctor;
use crate::upgrade::release::Release;
use futures::future::LocalBoxFuture;
use std::path::Path;
use std::process::ExitCode;
use trireme_config::config_file::cluster::ClusterFile;

type Running<'a, T = ()> = LocalBoxFuture<'a, anyhow::Result<T>>;

/// Runs `trireme backup save`.
pub fn save(options: &Save, open: Open) -> Running<'_> {
    Box::pin(crate::backup::save(options, open))
}

/// Gives a cluster the settings and the release of a cluster file. Returns whether they differ.
pub fn follow<'a>(access: &'a Access, file: &'a ClusterFile, options: &'a Options) -> Running<'a, bool> {
    Box::pin(crate::convergence::apply::apply(access, file, options))
}

/// Gives a cluster the settings of an earlier revision. Returns whether they differ.
pub fn return_to<'a>(access: &'a Access, revision: u64, options: &'a Options) -> Running<'a, bool> {
    Box::pin(crate::convergence::revisions::return_to(
        access, revision, options,
    ))
}

/// Upgrades this machine as `trireme apply` has ordered.
pub fn execute_order<'a>(pki: &'a Path, order: &'a str) -> Running<'a> {
    Box::pin(crate::convergence::release::execute_order(pki, order))
}

/// Runs `trireme backup schedule`.
pub fn schedule(options: &Schedule) -> Running<'_> {
    Box::pin(crate::backup::commands::schedule(options))
}

/// Runs `trireme backup list`.
pub fn list_backups(options: &ListBackups, open: Open) -> Running<'_> {
    Box::pin(crate::backup::examine::list(options, open))
}

/// Runs `trireme backup verify`.
pub fn verify_backup(options: &Verify, open: Open) -> Running<'_> {
    Box::pin(crate::backup::examine::verify(options, open))
}

/// Runs `trireme backup key`.
pub fn backup_key(options: &Key) -> Running<'_> {
    Box::pin(crate::backup::commands::key(options))
}

/// Runs `trireme backup restore`.
pub fn restore(options: &Restore) -> Running<'_> {
    Box::pin(crate::restore::restore(options))
}

/// Runs `trireme doctor`.
pub fn doctor(options: &Doctor) -> Running<'_, ExitCode> {
    Box::pin(crate::doctor::run(options))
}

/// Runs `trireme upgrade` for this machine.
pub fn upgrade<'a>(pki: &'a Path, release: &'a Release, force: bool) -> Running<'a> {
    Box::pin(crate::upgrade::machine::upgrade(pki, release, force))
}
