//! The section `backups` of the cluster file. It needs no restart, so it has no revision.
//!
//! A local cluster ignores it, because it names the bucket and the files of the real one.

use super::archive::is_local_machine;
use super::progress;
use super::request::Request;
use super::stored::Stored;
use crate::access::Access;
use crate::cli::LOCAL_CLUSTER;
use crate::desired::settings::{Values, changes};
use anyhow::Context as _;
use serde_json::Value;
use support::Env;
use trireme_config::config_file::cluster::ClusterFile;
use trireme_config::config_file::cluster::backups::Policy;
use trireme_config::flags::Server;
use trireme_host::output::printable;

/// Returns the section for `init`, with the contents of its files.
pub fn for_bootstrap(file: &ClusterFile) -> anyhow::Result<Option<Request>> {
    let is_local = std::env::var_os(LOCAL_CLUSTER).is_some();
    let policy = file.backups.as_ref().filter(|_| !is_local);
    policy.map(Request::new).transpose().context("backups")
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
    let request = Request::new(policy).context("backups")?;
    let stored = Stored::open(access)?;
    let present = stored.read().await?;
    let Some(next) = request.after(present.as_ref()) else {
        return Ok(false);
    };
    let before = present.as_ref().map(|present| present.policy.clone());
    let changes = changes(&values(&before.unwrap_or_default())?, &values(policy)?);
    let mut lines = Vec::from_iter(changes.iter().map(ToString::to_string));
    if let Some(present) = &present {
        if present.key != next.key {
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
    if !is_dry_run {
        request.probe().await.context("backups")?;
        let (settings, _) = request.submit(&stored).await?;
        progress::announce_soon(&access.client, &settings).await;
        println!("the backups follow the file from now on");
    }
    Ok(true)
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
