//! The part of `trireme apply` that upgrades all machines.

use super::apply::nodes;
use super::release::{ORDER, Order, Standing};
use crate::access::Access;
use crate::desired::record::Record;
use crate::desired::state::report_of;
use crate::upgrade::TURN;
use anyhow::bail;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use trireme_config::config_file::cluster::WantedRelease;
use trireme_host::output::{explain, printable};
use trireme_host::steps::{Steps, Waiting};

/// Orders a release unless the cluster has it, and waits for the machines. After a failure, it orders the release anew.
pub(super) async fn apply(
    access: &Access,
    record: &Record,
    release: &WantedRelease,
    is_dry_run: bool,
) -> anyhow::Result<()> {
    let former = record.notes.read::<Order>(ORDER).await?.map(|note| note.content);
    let mut order = Order {
        number: (access.env.clock.now().as_millisecond())
            .max(former.as_ref().map_or(0, |former| former.number + 1)),
        release: release.clone(),
    };
    let mut is_new = true;
    if let Some(former) = former.filter(|former| former.release == *release) {
        let machines = standings(access, record, &former).await?;
        if machines.iter().all(Standing::is_upgraded) {
            println!("nothing to upgrade: the machines have the file's release");
            return Ok(());
        }
        if failure(&machines).is_none() {
            (order, is_new) = (former, false);
        }
    }
    println!(
        "release: all machines get the program with the digest {}",
        release.sha256
    );
    if is_dry_run {
        return Ok(());
    }
    if is_new {
        record.notes.write(ORDER, &order).await?;
    }
    let (steps, mut waiting) = (Steps::begin("upgrading the machines:"), Waiting::new(TURN));
    loop {
        // These requests fail while the server that gets them restarts.
        let reason = match standings(access, record, &order).await {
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
    Ok(())
}

fn failure(machines: &[Standing]) -> Option<(&str, &str)> {
    let failed = machines
        .iter()
        .filter_map(|machine| Some((&*machine.name, machine.outcome.as_ref()?.failure.as_deref()?)));
    // The others only say that it has failed on that machine.
    failed.min_by_key(|(_, reason)| reason.starts_with("this release has failed on"))
}

/// Lists the control plane and the workers. A worker that is down is left out, and upgrades itself when it returns. So is
/// one that follows no orders, such as a kubelet.
async fn standings(access: &Access, record: &Record, order: &Order) -> anyhow::Result<Vec<Standing>> {
    let mut machines = order.control_plane(&record.notes).await?;
    let is_lost = |node: &Node| {
        let mut conditions = node
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        conditions.any(|condition| condition.type_ == "Ready" && condition.status == "Unknown")
    };
    for node in nodes(access).await?.iter().filter(|node| !is_lost(node)) {
        let name = node.name_any();
        if let Some(report) = report_of(node).filter(|_| machines.iter().all(|machine| machine.name != name))
        {
            machines.push(Standing {
                name,
                is_store: false,
                outcome: order.answered_by(report.upgrade),
            });
        }
    }
    Ok(machines)
}
