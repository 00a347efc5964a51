//! The part of `trireme apply` that upgrades all machines.

use super::apply::nodes;
use super::release::{Order, UpgradeStatus};
use crate::access::Access;
use crate::desired::record::Record;
use crate::desired::state::report_of;
use crate::upgrade::TURN_TIMEOUT;
use anyhow::bail;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use kuberules::status::node_readiness;
use trireme_config::config_file::cluster::WantedRelease;
use trireme_config::store::ORDER;
use trireme_host::output::{explain, printable};
use trireme_host::steps::{Steps, Waiting};

/// Orders a release unless the cluster has it, and waits for the machines.
/// After a failure, it orders the release anew. Returns whether a machine lacked it.
pub(super) async fn apply(
    access: &Access,
    record: &Record,
    release: &WantedRelease,
    is_dry_run: bool,
) -> anyhow::Result<bool> {
    let former = record.store.read::<Order>(ORDER).await?.map(|note| note.content);
    let mut order = Order {
        number: (access.env.clock.now().as_millisecond())
            .max(former.as_ref().map_or(0, |former| former.number + 1)),
        release: release.clone(),
    };
    let mut is_new = true;
    if let Some(former) = former.filter(|former| former.release == *release) {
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
    println!(
        "release: all machines get the program with the digest {}",
        release.sha256
    );
    if is_dry_run {
        return Ok(true);
    }
    if is_new {
        record.store.write(ORDER, &order).await?;
    }
    let steps = Steps::begin("upgrading the machines:");
    let mut waiting = Waiting::new(TURN_TIMEOUT);
    loop {
        // These requests fail while the server that gets them restarts.
        let reason = match upgrade_statuses(access, record, &order).await {
            Err(error) => explain(&error),
            Ok(machines) => {
                if let Some((name, reason)) = failure(&machines) {
                    bail!("{}", printable(&format!("failed to upgrade {name}: {reason}")));
                }
                let left = Vec::from_iter(machines.iter().filter(|machine| !machine.is_upgraded()));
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

/// Lists the control plane and the workers. A worker that is down is left out, and upgrades itself when it
/// returns. So is one that follows no orders, such as a kubelet.
async fn upgrade_statuses(
    access: &Access,
    record: &Record,
    order: &Order,
) -> anyhow::Result<Vec<UpgradeStatus>> {
    let mut machines = order.control_plane(&record.store).await?;
    let is_lost = |node: &Node| node_readiness(node).is_some_and(|ready| ready.status == "Unknown");
    for node in nodes(access).await?.iter().filter(|node| !is_lost(node)) {
        let name = node.name_any();
        if let Some(report) = report_of(node).filter(|_| machines.iter().all(|machine| machine.name != name))
        {
            machines.push(UpgradeStatus {
                name,
                is_store: false,
                outcome: order.answered_by(report.upgrade),
            });
        }
    }
    Ok(machines)
}

#[cfg(test)]
mod tests {
    use super::{UpgradeStatus, failure};
    use crate::desired::state::Outcome;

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
