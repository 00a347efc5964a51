//! Brings the machines to the release that the cluster file names.
//!
//! `trireme apply` writes an [`Order`]. Each machine then runs `trireme upgrade` by itself, which
//! waits for its turn and goes back after a failure. Store machines begin, servers follow, and
//! nodes hear of the order last. One node tries the release, and then all others follow.
//!
//! A machine carries out each order once. So it neither repeats a failure, nor undoes a later
//! upgrade by hand. While it waits for its turn, the order can be withdrawn.

use super::directive::Directive;
use crate::cli::LOCAL_CLUSTER;
use crate::desired::order::{Order, UpgradeStatus};
use crate::desired::state::Outcome;
use crate::setup::as_node;
use crate::turn::Refusal;
use crate::upgrade::download;
use crate::upgrade::machine::{Withdrawn, upgrade_while};
use crate::upgrade::release::{Release, digest};
use crate::{foreground, systemd};
use anyhow::{Context as _, ensure};
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::OnceLock;
use std::time::Duration;
use support::Env;
use tokio::time::sleep;
use trireme_config::flags::Server;
use trireme_config::machine::{Part, config};
use trireme_config::saved::{read_agent, read_server};
use trireme_config::store::{StoreClient, UPGRADES};
use trireme_host::output::explain;
use trireme_host::{command, files, version};

/// The file beside the keys that has this machine's last [`Outcome`]. A running upgrade locks it.
const OUTCOME: &str = "upgrade.json";
/// The transient systemd unit of an upgrade.
const UNIT: &str = "trireme-upgrade";
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the order that nodes may carry out: one with which the whole control plane runs.
pub(super) async fn for_nodes(store: &StoreClient) -> anyhow::Result<Option<Order>> {
    let Some(order) = Order::read(store).await? else {
        return Ok(None);
    };
    let machines = order.control_plane(store).await?;
    Ok((!machines.is_empty() && machines.iter().all(UpgradeStatus::is_upgraded)).then_some(order))
}

/// Carries out the orders on a server or a store machine, until dropped.
pub async fn follow(env: &Env, server: &Server) {
    let pki = &server.keys.pki;
    // The machines of a local cluster share one program.
    if server.file.config != Some(config(pki, Part::Server)) || std::env::var_os(LOCAL_CLUSTER).is_some() {
        return;
    }
    let mut client = None;
    loop {
        sleep(env.random.jitter(POLL_INTERVAL, 0.2)).await;
        // After an error, the next client knows the store's new members.
        let Some(store) = client.take().or_else(|| StoreClient::new(env, server).ok()) else {
            continue;
        };
        match reconcile(&store, server).await {
            Ok(()) => client = Some(store),
            Err(error) => tracing::debug!(error = explain(&error), "failed to follow the cluster's release"),
        }
    }
}

async fn reconcile(store: &StoreClient, server: &Server) -> anyhow::Result<()> {
    let Some(order) = Order::read(store).await? else {
        return Ok(());
    };
    let machines = order.control_plane(store).await?;
    if !server.store_only
        && machines
            .iter()
            .any(|machine| machine.is_store && !machine.is_upgraded())
    {
        return Ok(());
    }
    let key = format!("{UPGRADES}{}", server.address);
    let outcome = reconcile_order(&server.keys.pki, &order)?;
    match outcome {
        Some(outcome) if store.read(&key).await?.is_none_or(|note| outcome != note.content) => {
            store.write(&key, &outcome).await
        }
        _ => Ok(()),
    }
}

/// Returns this machine's outcome of an order. If it has none yet, starts the upgrade unless that is running.
pub(super) fn reconcile_order(pki: &Path, order: &Order) -> anyhow::Result<Option<Outcome>> {
    let Some(lock) = lock(pki)? else {
        return Ok(None);
    };
    if let Some(outcome) = order.answered_by(last_outcome(pki)?) {
        return Ok(Some(outcome));
    }
    let sha256 = match order.own_binary() {
        Ok(binary) => binary.sha256,
        Err(error) => return conclude(pki, order, Some(&error)).map(Some),
    };
    if own_digest()? == sha256 {
        return conclude(pki, order, None).map(Some);
    }
    drop(lock);
    tracing::info!(sha256, "upgrading this machine");
    start(pki, order)
        .map(|()| None)
        .or_else(|error| conclude(pki, order, Some(&error)).map(Some))
}

/// Starts `trireme upgrade` in such a way that it outlives this process, which it will restart.
fn start(pki: &Path, order: &Order) -> anyhow::Result<()> {
    let keys = pki.to_string_lossy();
    let order = serde_json::to_string(order)?;
    let arguments = ["upgrade", "--pki", &keys, "--order", &hex::encode(order)];
    // A package manager may have replaced the file at the program's path.
    let program = format!("/proc/{}/exe", std::process::id());
    if !systemd::is_running() {
        let mut upgrade = tokio::process::Command::new(program);
        upgrade
            .args(arguments)
            .env_remove(foreground::PARENT)
            .stdin(Stdio::null());
        // The upgrade restarts the agent, so it becomes an ancestor of pods.
        return Ok(nodeagent_server::as_inherited(|| upgrade.process_group(0).spawn()).map(drop)?);
    }
    if command::run("systemctl", &["is-active", "--quiet", UNIT]).is_ok() {
        return Ok(());
    }
    crate::proxy::pass_on(pki, |file| {
        let proxy = format!("--property=EnvironmentFile={}", file.display());
        // With this type, the command returns only after the file has been read.
        let unit = ["--unit", UNIT, "--collect", "--quiet", "--service-type=exec"];
        let words = [&unit[..], &[proxy.as_str(), program.as_str()], &arguments].concat();
        command::run("systemd-run", &words).map(drop)
    })
}

/// Runs `trireme upgrade --order HEX`, and records the outcome.
pub async fn execute_order(pki: &Path, order: &str) -> anyhow::Result<()> {
    let order: Order = serde_json::from_slice(&hex::decode(order)?)?;
    let Some(_lock) = lock(pki)? else {
        return Ok(());
    };
    if order.answered_by(last_outcome(pki)?).is_some() {
        return Ok(());
    }
    let upgrading = async {
        let binary = order.own_binary()?;
        let (path, _directory) = download::provide(&binary.from).await?;
        let release = Release::at(path, Some(&binary.sha256))?;
        let own = version::get();
        ensure!(
            !version::is_older(&release.version, own),
            "it runs {own}, which is newer; `trireme upgrade --binary FILE` on the machine goes back"
        );
        upgrade_while(pki, &release, false, &|| Box::pin(stands(pki, &order))).await
    };
    let upgraded = upgrading.await;
    if !upgraded.as_ref().is_err_and(|error| error.is::<Withdrawn>()) {
        conclude(pki, &order, upgraded.as_ref().err())?;
    }
    upgraded
}

/// Whether the cluster still has this order.
async fn stands(pki: &Path, order: &Order) -> anyhow::Result<bool> {
    let env = Env::production();
    let present = if config(pki, Part::Server).try_exists()? {
        let server = read_server(pki)?;
        Order::read(&StoreClient::new(&env, &server)?).await?
    } else {
        let agent = read_agent(pki)?;
        let client = as_node(&env, &agent)?.context("the node has no certificate")?;
        let directive = Directive::read(&client).await?;
        directive
            .context("the servers haven't published the nodes' settings")?
            .order
    };
    Ok(present.as_ref() == Some(order))
}

fn own_digest() -> anyhow::Result<&'static str> {
    static DIGEST: OnceLock<String> = OnceLock::new();
    if let Some(known) = DIGEST.get() {
        return Ok(known);
    }
    let found = digest(Path::new("/proc/self/exe")).context("failed to read the running program")?;
    Ok(DIGEST.get_or_init(|| found))
}

fn file(pki: &Path) -> PathBuf {
    pki.join(OUTCOME)
}

/// Whether this machine is carrying out an order.
pub(super) fn is_running(pki: &Path) -> bool {
    file(pki).exists() && matches!(lock(pki), Ok(None))
}

/// Returns `None` while an upgrade runs.
fn lock(pki: &Path) -> anyhow::Result<Option<File>> {
    let lock = File::options().append(true).create(true).open(file(pki))?;
    match lock.try_lock() {
        Ok(()) => Ok(Some(lock)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

fn last_outcome(pki: &Path) -> anyhow::Result<Option<Outcome>> {
    let text = files::read(&file(pki))?;
    let outcome = (!text.is_empty())
        .then(|| serde_json::from_str(&text))
        .transpose();
    outcome.with_context(|| format!("{} is damaged", file(pki).display()))
}

fn conclude(pki: &Path, order: &Order, error: Option<&anyhow::Error>) -> anyhow::Result<Outcome> {
    let stopped_by = match error.and_then(anyhow::Error::downcast_ref) {
        Some(Refusal::FailedOn(machine)) => Some(machine.clone()),
        _ => None,
    };
    let outcome = Outcome {
        order: order.number,
        failure: error.map(explain),
        stopped_by,
    };
    files::write(&file(pki), &serde_json::to_vec(&outcome)?, files::PUBLIC)?;
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::{Order, conclude, lock, reconcile_order};
    use trireme_config::config_file::cluster::{Binary, WantedRelease};

    #[test]
    fn an_order_is_carried_out_once_and_not_beside_a_running_upgrade() {
        let directory = tempfile::tempdir().expect("a directory");
        let pki = directory.path();
        let from = "/new".to_owned();
        let sha256 = "0".repeat(64);
        let mut order = Order::new(5, WantedRelease::Single(Binary { from, sha256 }));
        let running = lock(pki).expect("opened").expect("locked");
        assert_eq!(reconcile_order(pki, &order).expect("no error"), None);
        let failed = conclude(pki, &order, Some(&anyhow::anyhow!("no space"))).expect("written");
        drop(running);
        // The second is the order of a restored backup.
        for number in [5, 4] {
            order.number = number;
            assert_eq!(
                reconcile_order(pki, &order).expect("no error").as_ref(),
                Some(&failed)
            );
        }
        let forged = super::Outcome {
            order: i64::MAX,
            ..failed
        };
        assert_eq!(order.answered_by(Some(forged)), None);
    }

    #[test]
    fn a_machine_takes_only_the_binary_of_its_architecture() {
        let pki = tempfile::tempdir().expect("a directory");
        let binary = |sha256: &str| Binary {
            from: "/new".to_owned(),
            sha256: sha256.to_owned(),
        };
        let mut all = std::collections::BTreeMap::from([("a-first".to_owned(), binary("0"))]);
        for (number, fails) in [(1, true), (2, false)] {
            let order = Order::new(number, WantedRelease::ByArchitecture(all.clone()));
            let stored = serde_json::to_value(&order).expect("JSON");
            assert_eq!(
                stored["release"],
                serde_json::json!({"from": "/new", "sha256": "0"})
            );
            let order = serde_json::from_value(stored).expect("an order");
            let outcome = reconcile_order(pki.path(), &order).expect("no error");
            assert_eq!(outcome.expect("concluded").failure.is_some(), fails);
            let own = binary(super::own_digest().expect("a digest"));
            all.insert(trireme_host::architecture::OWN.to_owned(), own);
        }
    }
}
