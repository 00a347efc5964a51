//! The section `backups` of the cluster file. It needs no restart, so it has no revision.
//!
//! A local cluster ignores it, because it names the bucket and the files of the real one.

use super::request::Request;
use super::server_files::is_local_machine;
use super::stored::Stored;
use crate::access::Access;
use crate::cli::LOCAL_CLUSTER;
use crate::desired::settings::{Values, changes};
use anyhow::{Context as _, bail};
use serde_json::Value;
use support::Env;
use trireme_backup::claim::Denied;
use trireme_backup::layout::CLUSTERS;
use trireme_backup::{catalog, progress};
use trireme_config::config_file::cluster::ClusterFile;
use trireme_config::config_file::cluster::backups::Policy;
use trireme_config::flags::Server;
use trireme_host::output::printable;

/// Returns the section for `init`, with the contents of its files.
fn for_bootstrap(file: &ClusterFile) -> anyhow::Result<Option<Request>> {
    let is_local = std::env::var_os(LOCAL_CLUSTER).is_some();
    let policy = file.backups.as_ref().filter(|_| !is_local);
    policy.map(Request::new).transpose().context("backups")
}

/// Refuses to found a cluster whose prefix has backups, because the cluster of this file exists already.
///
/// A bucket that can't be read only causes a warning. No server writes to it before it has read it.
pub async fn check_founding(server: &Server, file: &ClusterFile) -> anyhow::Result<()> {
    let s3 = file.backups.as_ref().and_then(Policy::bucket);
    // With a store, `init` only writes a lost configuration again.
    let is_new = server.external.is_ours() && !kvstore_server::holds_store(&server.data);
    let Some((request, s3)) = for_bootstrap(file)?.zip(s3).filter(|_| is_new) else {
        return Ok(());
    };
    let url = &s3.url;
    let listing = async {
        let bucket = request.bucket().await?.context("there is no bucket")?;
        let newest = catalog::backups(&bucket)
            .await?
            .iter()
            .map(|backup| backup.time)
            .max();
        anyhow::Ok((
            newest,
            newest.is_some() || !catalog::read(&bucket).await?.is_empty(),
        ))
    };
    match listing.await {
        Ok((None, false)) => {}
        Ok((None, true)) => bail!(
            "{url} belongs to an existing cluster, which has no backups there. If that cluster runs, use \
             `trireme join`. If it is gone, delete the objects in {url}/{CLUSTERS}"
        ),
        Ok((Some(time), _)) => bail!(
            "{url} has the backups of an existing cluster; the last full one is from {time}. If that cluster runs, \
             use `trireme join`. If it is lost, `trireme backup restore {url}` brings it back. A new cluster needs another prefix"
        ),
        Err(error) => eprintln!(
            "WARNING: {error:#}\nWARNING: the new cluster is empty, and {url} may have the backups of an existing one. If \
             so, they stay untouched, and `trireme backup restore {url} --replace` brings that cluster back"
        ),
    }
    Ok(())
}

/// Gives a new cluster the section. A bucket that doesn't work is a problem in `status`, and
/// doesn't stop `init`.
pub async fn initialize(server: &Server, file: &ClusterFile) -> anyhow::Result<()> {
    if let Some(request) = for_bootstrap(file)? {
        request.submit(&Stored::new(&Env::production(), server)?).await?;
    }
    Ok(())
}

/// Shows how the section differs from the cluster's policy, and stores it. Returns whether it differs.
pub async fn apply(access: &Access, file: &ClusterFile, is_dry_run: bool) -> anyhow::Result<bool> {
    let Some(policy) = &file.backups else {
        return Ok(false);
    };
    let machine = access.keys.as_deref().zip(access.own_server()?);
    if machine.is_some_and(|(keys, server)| is_local_machine(keys, &server.keys.pki)) {
        println!("note: a local cluster ignores `backups`");
        return Ok(false);
    }
    let stored = Stored::open(access)?;
    let present = stored.read().await?;
    let request = Request::repeating(policy, present.as_ref()).context("backups")?;
    let Some(next) = request.after(present.as_ref()) else {
        return Ok(false);
    };
    let before = present.as_ref().map(|present| present.policy.clone());
    let changes = changes(&values(&before.unwrap_or_default())?, &values(policy)?);
    let mut lines: Vec<_> = changes.iter().map(ToString::to_string).collect();
    if let Some(present) = &present {
        if present.passphrase != next.passphrase {
            lines.push("the passphrase changes".to_owned());
        }
        if present.connection.is_some() && next.connection.is_some() && present.connection != next.connection
        {
            lines.push("the bucket's credentials or authorities change".to_owned());
        }
    }
    if lines.is_empty() {
        lines.push("the policy applies to all servers".to_owned());
    }
    lines
        .iter()
        .for_each(|line| println!("backups: {}", printable(line)));
    match check_bucket(access, &request, is_dry_run).await {
        Err(error) if is_dry_run && !error.is::<Denied>() => eprintln!("warning: backups: {error:#}"),
        checked => checked.context("backups")?,
    }
    if !is_dry_run {
        let (settings, _) = request.submit(&stored).await?;
        progress::announce_soon(&access.client, &settings).await;
        println!("the backups follow the file from now on");
    }
    Ok(true)
}

/// Checks that the prefix isn't another cluster's. Except in a dry run, it also tries to write there.
async fn check_bucket(access: &Access, request: &Request, is_dry_run: bool) -> anyhow::Result<()> {
    let Some(bucket) = request.bucket().await? else {
        return Ok(());
    };
    request.claimant(access).await?.check(&bucket).await?;
    if is_dry_run { Ok(()) } else { bucket.probe().await }
}

/// Returns the cluster's policy, or `None` for a local cluster.
pub async fn policy(access: &Access) -> anyhow::Result<Option<Policy>> {
    let machine = access.keys.as_deref().zip(access.own_server()?);
    if machine.is_some_and(|(keys, server)| is_local_machine(keys, &server.keys.pki)) {
        return Ok(None);
    }
    let settings = Stored::open(access)?.read().await?;
    Ok(Some(settings.map(|settings| settings.policy).unwrap_or_default()))
}

/// Returns the policy's values, with keys such as `s3.url`.
fn values(policy: &Policy) -> anyhow::Result<Values> {
    let mut values: Values = serde_json::from_value(serde_json::to_value(policy)?)?;
    if let Some(Value::Object(s3)) = values.remove("s3") {
        values.extend(s3.into_iter().map(|(key, value)| (format!("s3.{key}"), value)));
    }
    Ok(values)
}
