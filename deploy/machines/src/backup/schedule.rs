//! A server's part in scheduled backups: it follows the settings in the store, and creates them if there are none.

use super::progress::{self, Progress, Work};
use super::released::{FILE, Plan};
use super::settings::{self, Origin, Settings};
use super::{folder, shipping};
use crate::cli::LOCAL_CLUSTER;
use jiff::Timestamp;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use trireme_config::flags::Server;
use trireme_host::files;

pub use super::progress::metrics;

const LOOK: Duration = Duration::from_secs(5);
/// A copy of the passphrase in the PKI directory, for the day on which the store doesn't work.
pub const KEY_COPY: &str = "scheduled-backups.key";

/// Saves backups according to the cluster's settings, until dropped.
pub async fn follow(client: &kube::Client, server: &Server) {
    let (wanted, mut changes) = watch::channel(None::<Settings>);
    let looking = async {
        let mut complaint = String::new();
        loop {
            let error = look(client, server, &wanted).await.err();
            let error = error.map(|error| format!("{error:#}")).unwrap_or_default();
            if !error.is_empty() && error != complaint {
                tracing::info!(error, "failed to read the schedule of backups; trying again");
            }
            complaint = error;
            sleep(LOOK).await;
        }
    };
    let working = async {
        loop {
            let settings = changes.borrow_and_update().clone();
            let work = async {
                if let Some(settings) = &settings {
                    let in_folder = async {
                        if settings.policy.uses_folder() {
                            folder::follow(client, server, settings).await;
                        }
                    };
                    tokio::join!(in_folder, shipping::follow(client, server, settings));
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                _ = changes.changed() => {}
                () = work => {}
            }
        }
    };
    tokio::join!(looking, working);
}

async fn look(
    client: &kube::Client,
    server: &Server,
    wanted: &watch::Sender<Option<Settings>>,
) -> anyhow::Result<()> {
    let stored = settle(client, server).await?;
    let (keys, now) = (&server.keys.pki, Timestamp::now());
    let progress = match stored {
        Some(_) => Progress::read(client).await?,
        None => Progress::default(),
    };
    progress.publish(stored.as_ref(), now);
    let Some(mut own) = stored else { return Ok(()) };
    // Servers of earlier releases may have had different schedules. They keep them until one is chosen for the cluster.
    if own.origin == Origin::Adopted
        && let Some(plan) = Plan::read(keys)?
    {
        let present = wanted.borrow().clone().unwrap_or(own);
        own = plan.adopted(Some(&present))?;
    }
    wanted.send_if_modified(|wanted| wanted.replace(own.clone()).as_ref() != Some(&own));
    if own.origin == Origin::Chosen && keys.join(FILE).exists() {
        files::remove(&keys.join(FILE))?;
    }
    let copy = keys.join(KEY_COPY);
    if !own.policy.off && now >= own.begins(now) && std::fs::read(&copy).ok().as_ref() != Some(&own.key) {
        files::write(&copy, &own.key, files::SECRET)?;
    }
    Ok(())
}

/// Returns the cluster's settings. If nobody has chosen any, it first adopts `backup.yaml` or stores the default.
pub(super) async fn settle(client: &kube::Client, server: &Server) -> anyhow::Result<Option<Settings>> {
    let (keys, stored) = (&server.keys.pki, settings::read(client).await?);
    let is_open =
        |present: Option<&Settings>| present.is_none_or(|present| present.origin == Origin::Default);
    let mut adopted = None;
    if is_open(stored.as_ref()) {
        match Plan::read(keys).and_then(|plan| plan.map(|plan| plan.adopted(None)).transpose()) {
            Ok(settings) => adopted = settings,
            // The default is better than no backups.
            Err(error) => progress::failed(client, Work::Folder, &server.name, &error).await,
        }
    }
    let is_local = std::env::var_os(LOCAL_CLUSTER).is_some();
    let needs_backups = !is_local && server.external.is_ours() && keys.join("server.yaml").exists();
    let change = |present: Option<&Settings>| match present {
        _ if adopted.is_some() && is_open(present) => adopted.clone(),
        None if needs_backups => Some(Settings::by_default(
            std::fs::read(keys.join(KEY_COPY)).ok(),
            Timestamp::now(),
        )),
        // A local copy of a real cluster must not write to its bucket.
        Some(present)
            if is_local && !present.policy.off && (is_open(Some(present)) || present.policy.s3.is_some()) =>
        {
            let mut settings = present.clone();
            settings.policy.off = true;
            Some(settings)
        }
        _ => None,
    };
    if change(stored.as_ref()).is_none() {
        return Ok(stored);
    }
    settings::update(client, change).await?;
    settings::read(client).await
}
