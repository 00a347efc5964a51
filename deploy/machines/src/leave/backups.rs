//! Keeps a leaving server's scheduled backups, which may be all that a recovery has.

use crate::ownership::{Ownership, Place};
use jiff::Timestamp;
use std::path::Path;
use trireme_backup::key_copy;
use trireme_host::files;

/// Moves the backups to a directory of their own, where the schedule of the machine's next cluster doesn't
/// delete them.
///
/// With their passphrase they give control of the cluster. So that stays only if no other server is known to have it.
pub fn keep(
    ownership: &Ownership,
    pki: &Path,
    is_passphrase_elsewhere: bool,
    now: Timestamp,
) -> anyhow::Result<()> {
    let directory = ownership.directory(Place::Server).join("backups");
    let mut backups = ownership.own(Place::Server)?;
    backups
        .retain(|file| file.starts_with(&directory) && file.extension().is_some_and(|end| end == "backup"));
    // Backups in a bucket or in another directory need it too.
    let passphrase = key_copy::read(pki)?.filter(|_| !is_passphrase_elsewhere);
    if backups.is_empty() && passphrase.is_none() {
        return Ok(());
    }
    let kept = directory.join(now.strftime("kept-%Y%m%dT%H%M%SZ").to_string());
    files::private_directory(&kept)?;
    if let Some(passphrase) = &passphrase {
        files::write(&kept.join("passphrase"), passphrase, files::SECRET)?;
    }
    for file in &backups {
        files::rename(file, &kept.join(file.file_name().unwrap_or_default()))?;
    }
    let (count, kept) = (backups.len(), kept.display());
    match passphrase {
        Some(_) if count == 0 => println!("  the passphrase of the cluster's backups stays in {kept}"),
        Some(_) => println!(
            "  warning: {count} backups and their passphrase stay in {kept}. They give full access to the cluster: \
             delete them unless you need them"
        ),
        None => println!("  {count} encrypted backups stay in {kept}"),
    }
    Ok(())
}
