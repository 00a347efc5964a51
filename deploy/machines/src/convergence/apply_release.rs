//! The part of `trireme apply` that upgrades all machines.
//!
//! It changes nothing if a binary doesn't fit its machines' architecture. If this machine can't get a binary, that is
//! only a warning, and each machine checks again before it installs anything.

use crate::access::Access;
use crate::desired::order::{Order, UpgradeStatus};
use crate::desired::record::Record;
use crate::upgrade::release::digest;
use crate::upgrade::skew::Versions;
use crate::upgrade::{TURN_TIMEOUT, download};
use anyhow::{Context as _, bail, ensure};
use kuberules::status::node_readiness;
use std::collections::BTreeSet;
use trireme_config::config_file::cluster::{Binary, WantedRelease};
use trireme_config::store::ORDER;
use trireme_host::architecture;
use trireme_host::output::{explain, printable};
use trireme_host::steps::{Steps, Waiting};

/// Fails if a machine runs a release that is too old, if its architecture has no binary, or if a binary is built
/// for another one.
pub(super) async fn check(access: &Access, record: &Record, release: &WantedRelease) -> anyhow::Result<()> {
    // Each machine carries an order out with the binary that it runs, which may be too old to refuse it.
    let mut versions = Versions::default();
    versions
        .add_cluster(&access.env, &record.store, Some(&access.client))
        .await;
    versions.check()?;
    let servers = crate::records::current(&record.store).await?.into_iter();
    let nodes = access.real_nodes().await?.into_iter();
    // A kubelet follows no order.
    let nodes = nodes.filter(|node| crate::desired::state::report_of(node).is_some());
    let node_architectures = nodes.filter_map(|node| Some(node.status?.node_info?.architecture));
    let all = servers
        .map(|server| server.architecture)
        .chain(node_architectures);
    // The stored record of a machine that has long been down may name no architecture.
    let all: BTreeSet<_> = all.filter(|name| !name.is_empty()).collect();
    release.check(&all)?;
    let is_ordered = Order::read(&record.store)
        .await?
        .is_some_and(|order| order.wanted() == *release);
    for name in all {
        let binary = release.binary(&name)?;
        // Repeating a file downloads nothing.
        if !is_ordered || binary.from.starts_with('/') {
            check_binary(binary, &name).await?;
        }
    }
    Ok(())
}

/// A binary that this machine can't get passes, because the others may get it.
async fn check_binary(binary: &Binary, wanted: &str) -> anyhow::Result<()> {
    let reading = async {
        let (path, _directory) = download::provide(&binary.from).await?;
        let found = digest(&path).with_context(|| format!("failed to read {}", path.display()))?;
        ensure!(found == binary.sha256, "here it has the digest {found}");
        architecture::detect(&path)
    };
    match reading.await {
        Ok(Some(found)) if found != wanted => {
            bail!("`release`: the binary for the {wanted} machines is built for {found}; nothing was changed")
        }
        Ok(_) => {}
        Err(error) => eprintln!(
            "warning: failed to check the binary for {wanted}, so only its machines will: {}",
            explain(&error)
        ),
    }
    Ok(())
}

/// Orders a release unless the cluster has it, and waits for the machines.
/// After a failure, it orders the release anew. Returns whether a machine lacked it.
pub(super) async fn apply(
    access: &Access,
    record: &Record,
    release: &WantedRelease,
    is_dry_run: bool,
) -> anyhow::Result<bool> {
    let former = Order::read(&record.store).await?;
    let next = former.as_ref().map_or(0, |former| former.number + 1);
    let mut order = Order::new(access.env.clock.now().as_millisecond().max(next), release.clone());
    let mut is_new = true;
    if let Some(former) = former.filter(|former| former.wanted() == *release) {
        let machines = upgrade_statuses(access, record, &former).await?;
        if machines.iter().all(UpgradeStatus::is_upgraded) {
            println!("nothing to upgrade: the machines have the file's release");
            return Ok(false);
        }
        if machines
            .iter()
            .all(|machine| machine.is_upgraded() || machine.outcome.is_none())
        {
            (order, is_new) = (former, false);
        }
    }
    let tell = |who: &str, digest: &str| {
        println!("release: {who} machines get the program with the digest {digest}")
    };
    match release {
        WantedRelease::Single(binary) => tell("all", &binary.sha256),
        WantedRelease::ByArchitecture(all) => {
            all.iter().for_each(|(name, binary)| tell(name, &binary.sha256))
        }
    }
    if is_dry_run {
        return Ok(true);
    }
    if is_new {
        record.store.write(ORDER, &order).await?;
    }
    let steps = Steps::begin("upgrading the machines:");
    let mut waiting = Waiting::new(TURN_TIMEOUT);
    loop {
        if Order::read(&record.store)
            .await
            .is_ok_and(|present| present.is_none_or(|present| present.wanted() != *release))
        {
            bail!("another `trireme apply` has withdrawn the order to upgrade");
        }
        // These requests fail while the server that gets them restarts.
        let reason = match upgrade_statuses(access, record, &order).await {
            Err(error) => explain(&error),
            Ok(machines) => {
                if let Some((name, reason)) = failure(&machines) {
                    bail!("{}", printable(&format!("failed to upgrade {name}: {reason}")));
                }
                let left: Vec<_> = machines.iter().filter(|machine| !machine.is_upgraded()).collect();
                let Some(first) = left.first() else { break };
                format!(
                    "{} of {} machines are left, among them {}",
                    left.len(),
                    machines.len(),
                    first.name
                )
            }
        };
        waiting.because(&printable(&reason)).await?;
    }
    steps.finish("the machines run the file's release");
    Ok(true)
}

/// Withdraws the cluster's order, for a file that names no release. Returns whether there is one.
pub(super) async fn withdraw(record: &Record, is_dry_run: bool) -> anyhow::Result<bool> {
    let Some(order) = Order::read(&record.store).await? else {
        return Ok(false);
    };
    println!(
        "release: the order for the digest {} is withdrawn; machines keep the program that they have",
        order.release.sha256
    );
    if !is_dry_run {
        record.store.remove(ORDER, false).await?;
    }
    Ok(true)
}

/// Returns the first machine on which the release itself has failed, and why. The machines that this has
/// stopped may report sooner, and count only if that machine has nothing more to say.
fn failure(machines: &[UpgradeStatus]) -> Option<(&str, &str)> {
    let is_awaited = |name: &String| {
        machines
            .iter()
            .any(|machine| machine.name == *name && machine.outcome.is_none())
    };
    let outcomes = machines
        .iter()
        .filter_map(|machine| Some((&*machine.name, machine.outcome.as_ref()?)));
    let (name, outcome) = outcomes
        .filter(|(_, outcome)| {
            outcome.failure.is_some() && !outcome.stopped_by.as_ref().is_some_and(is_awaited)
        })
        .min_by_key(|(_, outcome)| outcome.stopped_by.is_some())?;
    Some((name, outcome.failure.as_deref()?))
}

/// A worker that is down is left out, and upgrades itself when it returns.
async fn upgrade_statuses(
    access: &Access,
    record: &Record,
    order: &Order,
) -> anyhow::Result<Vec<UpgradeStatus>> {
    let mut nodes = access.real_nodes().await?;
    nodes.retain(|node| node_readiness(node).is_none_or(|ready| ready.status != "Unknown"));
    order.machines(&record.store, &nodes).await
}

#[cfg(test)]
mod tests {
    use super::{Binary, UpgradeStatus, check_binary, digest, failure};
    use crate::desired::state::Outcome;

    #[tokio::test]
    async fn a_binary_is_refused_only_if_it_is_known_to_be_of_another_architecture() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let header = [&b"\x7fELF"[..], &[0; 14], &[183, 0]].concat();
        std::fs::write(&file, header).expect("written");
        let mut binary = Binary {
            from: file.path().display().to_string(),
            sha256: digest(file.path()).expect("a digest"),
        };
        check_binary(&binary, "arm64").await.expect("it suits");
        let refusal = check_binary(&binary, "amd64").await.expect_err("refused");
        assert!(refusal.to_string().contains("built for arm64"), "{refusal}");
        binary.sha256 = "0".repeat(64);
        check_binary(&binary, "amd64").await.expect("another file");
    }

    #[test]
    fn the_machine_that_has_tried_a_release_explains_its_failure() {
        let failed = |reason: &str, stopped_by: Option<&str>| {
            Some(Outcome {
                order: 1,
                failure: Some(reason.to_owned()),
                stopped_by: stopped_by.map(str::to_owned),
            })
        };
        let machine = |name: &str, outcome| UpgradeStatus {
            name: name.to_owned(),
            is_store: false,
            outcome,
        };
        let mut machines = [machine("a", failed("stopped", Some("b"))), machine("b", None)];
        assert_eq!(failure(&machines), None);
        assert_eq!(failure(&machines[..1]), Some(("a", "stopped")));
        machines[1].outcome = failed("it crashed", None);
        assert_eq!(failure(&machines), Some(("b", "it crashed")));
    }
}
