//! A server's part in scheduled backups: it follows the settings in the store, and creates them
//! if there are none.

use super::request::Request;
use super::stored::{IfDamaged, Stored};
use super::{folder, renewal, source};
use crate::cli::LOCAL_CLUSTER;
use crate::desired::local::Local;
use jiff::Timestamp;
use std::time::Duration;
use support::Env;
use tokio::sync::watch;
use tokio::time::sleep;
use trireme_backup::key_copy;
use trireme_backup::migrations::{FILE, adopted_schedule};
use trireme_backup::progress::{self, Progress};
use trireme_backup::settings::{Origin, Settings};
use trireme_config::flags::Server;
use trireme_config::machine::Part;
use trireme_host::files;

pub use trireme_backup::progress::metrics;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Saves backups according to the cluster's settings, until dropped.
pub async fn follow(client: &kube::Client, server: &Server) {
    // A backup has the server's settings, so these must have worked.
    while Local::new(&server.keys.pki, Part::Server).is_on_trial() {
        sleep(POLL_INTERVAL / 5).await;
    }
    let (wanted, mut changes) = watch::channel(None::<Settings>);
    let looking = async {
        let mut complaint = String::new();
        let mut connection = None;
        loop {
            let looked = connect_and_reconcile(client, server, &mut connection, &wanted).await;
            let error = match &looked {
                Ok(None) => String::new(),
                Ok(Some(error)) | Err(error) => format!("{error:#}"),
            };
            match looked {
                _ if error == complaint => {}
                Ok(None) => {}
                Ok(Some(_)) => tracing::warn!(error, "failed to take over this server's schedule of backups"),
                Err(_) => tracing::info!(error, "failed to read the schedule of backups; trying again"),
            }
            complaint = error;
            sleep(POLL_INTERVAL).await;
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
                    tokio::join!(
                        in_folder,
                        source::ship(client, server, settings),
                        renewal::follow(client, server, settings)
                    );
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

/// Connects to the store anew after a failure, because its members and certificates change.
async fn connect_and_reconcile(
    client: &kube::Client,
    server: &Server,
    connection: &mut Option<Stored>,
    wanted: &watch::Sender<Option<Settings>>,
) -> anyhow::Result<Option<anyhow::Error>> {
    let stored = match connection.take() {
        Some(stored) => stored,
        None => Stored::new(&Env::production(), server)?,
    };
    let neglected = reconcile(client, server, &stored, wanted).await?;
    *connection = Some(stored);
    Ok(neglected)
}

/// Takes the cluster's settings over. Returns why a schedule in one of this server's files isn't
/// followed, if it isn't.
async fn reconcile(
    client: &kube::Client,
    server: &Server,
    stored: &Stored,
    wanted: &watch::Sender<Option<Settings>>,
) -> anyhow::Result<Option<anyhow::Error>> {
    let keys = &server.keys.pki;
    let unsent = Request::resume(keys, stored).await.err();
    // The cluster's schedule is better than no backups.
    let (adopted, unreadable) = match adopted_schedule(keys) {
        Ok(adopted) => (adopted, None),
        Err(error) => (None, Some(error)),
    };
    let Some(settings) = settle(server, stored, adopted.as_ref()).await? else {
        Progress::default().publish(None, Timestamp::now());
        return Ok(unsent.or(unreadable));
    };
    let progress = Progress::read(client).await?;
    let now = Timestamp::now();
    progress.publish(Some(&settings.policy), now);
    // The servers' own files may have different schedules.
    // They keep them until one is chosen for the cluster.
    let own = adopted.filter(|_| settings.origin == Origin::Adopted);
    let own = own.map_or_else(|| settings.clone(), |own| own.within(&settings));
    wanted.send_if_modified(|wanted| wanted.replace(own.clone()).as_ref() != Some(&own));
    if own.origin == Origin::Chosen && keys.join(FILE).exists() {
        tracing::info!("the cluster's schedule of backups replaces this server's {FILE}");
        files::remove(&keys.join(FILE))?;
    }
    if !own.policy.disabled && now >= own.schedule().begins(now) {
        key_copy::keep(keys, &own.passphrase)?;
    }
    // The settings are read again, because a command may have changed and announced them meanwhile.
    if progress.schedule().ok().flatten() != Some(settings.schedule())
        && let Some(settings) = stored.read().await?
    {
        progress::announce(client, &settings).await?;
    }
    Ok(unsent.or(unreadable))
}

/// Returns the cluster's settings. If nobody has chosen any, it first stores the `adopted` ones,
/// or the default.
pub(super) async fn settle(
    server: &Server,
    stored: &Stored,
    adopted: Option<&Settings>,
) -> anyhow::Result<Option<Settings>> {
    let keys = &server.keys.pki;
    let is_open =
        |present: Option<&Settings>| present.is_none_or(|present| present.origin == Origin::Default);
    let is_local = std::env::var_os(LOCAL_CLUSTER).is_some();
    let needs_backups = !is_local && server.external.is_ours() && keys.join("server.yaml").exists();
    let copy = key_copy::read(keys);
    let change = |present: Option<&Settings>| match present {
        _ if adopted.is_some() && is_open(present) => adopted.cloned(),
        None if needs_backups => Some(Settings::by_default(
            copy.as_ref().ok()?.clone(),
            Timestamp::now(),
        )),
        // A local copy of a real cluster must not write to its bucket.
        Some(present) if is_local && (is_open(Some(present)) || present.policy.s3.is_some()) => {
            let mut settings = present.clone();
            settings.policy.disabled = true;
            Some(settings)
        }
        _ => None,
    };
    match stored.update(IfDamaged::Fail, change).await?.0 {
        // With a new passphrase, the one that the operator has kept would open no further backup.
        None if needs_backups => copy.map(|_| None),
        settings => Ok(settings),
    }
}
