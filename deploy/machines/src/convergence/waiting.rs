//! The part of `trireme apply` that waits for the end of a roll-out.

use crate::access::Access;
use crate::desired::node_rollout::NodeRollout;
use crate::desired::record::Record;
use crate::desired::rollout::{self, Part, Progress, Rollout, Standing};
use crate::desired::state::State;
use crate::overview::Overview;
use crate::upgrade::TURN_TIMEOUT;
use anyhow::{Context as _, bail, ensure};
use k8s_openapi::api::core::v1::Node;
use kuberules::status::node_readiness;
use std::collections::BTreeSet;
use trireme_host::output::{explain, printable};
use trireme_host::steps::Waiting;

/// Returns the titles of the machines that are down, which get the settings when they return.
pub(super) async fn absent(access: &Access, rollout: &Rollout, nodes: &[Node]) -> BTreeSet<String> {
    let (overview, _) = Overview::for_control_plane(access).await;
    // Some server has just answered. If none is well, the new settings may be what repairs them.
    let is_any_well = (rollout.machines.iter())
        .any(|machine| machine.part == Part::Server && overview.is_well(&machine.address).is_ok());
    let is_down = |machine: &&Progress| match machine.part {
        Part::Server => is_any_well && overview.is_well(&machine.address).is_err(),
        Part::Node => is_lost_node(machine, nodes),
    };
    rollout
        .machines
        .iter()
        .filter(is_down)
        .map(Progress::title)
        .collect()
}

/// A node that isn't ready may still report, for example while it lacks a network plugin.
fn is_lost_node(machine: &Progress, nodes: &[Node]) -> bool {
    machine.part == Part::Node
        && nodes.iter().any(|node| {
            node.metadata.name.as_ref() == Some(&machine.name)
                && node_readiness(node).is_some_and(|ready| ready.status == "Unknown")
        })
}

/// Waits until the machines have taken `state` over, or have returned from it.
/// Returns how many are still behind.
pub(super) async fn wait(
    access: &Access,
    record: &Record,
    state: &State,
    absent: &BTreeSet<String>,
) -> anyhow::Result<usize> {
    let mut waiting = Waiting::new(TURN_TIMEOUT);
    loop {
        // These requests fail while the server that gets them restarts.
        let found = async {
            let progress = NodeRollout::read(&record.store).await?;
            let present = record.read().await?.context("the desired state is gone")?.state;
            let has_ended = progress
                .is_none_or(|(progress, _)| progress.nodes == present.nodes && progress.stage.has_ended());
            let nodes = access.real_nodes().await?;
            let mut rollout = Rollout::from_record(record, &present, &nodes).await?;
            for machine in &mut rollout.machines {
                let enforced = match machine.part {
                    Part::Server => state.enforced,
                    Part::Node => state.nodes.revision,
                };
                // A revision isn't to blame for the edits that it leaves alone.
                if enforced != state.revision {
                    machine.drift.clear();
                }
            }
            // A node may also be lost meanwhile. The servers judge whether the settings are the cause.
            let lost = rollout
                .machines
                .iter()
                .filter(|machine| is_lost_node(machine, &nodes));
            let absent = lost.map(Progress::title).chain(absent.iter().cloned()).collect();
            anyhow::Ok((rollout, absent, has_ended, present))
        };
        let reason = match found.await {
            Ok((rollout, absent, has_ended, present)) => match pending(&rollout, &absent) {
                Some(machine) => format!("{} {}", machine.title(), machine.state()),
                None if has_ended => {
                    let is_undone = present.undone.is_some() && present.revision > state.revision;
                    if is_undone && present.servers == state.servers && state.enforced == state.revision {
                        println!("only the nodes have gone back; the servers keep the file's settings");
                    }
                    return verdict(&rollout, state.revision);
                }
                None => "the servers compare the cluster's diagnosis with that from before".to_owned(),
            },
            Err(error) => explain(&error),
        };
        waiting.because(&printable(&reason)).await?;
    }
}

/// Returns a machine that is yet to take the revision over. Nodes don't if it has failed on one of them.
pub(super) fn pending<'a>(rollout: &'a Rollout, absent: &BTreeSet<String>) -> Option<&'a Progress> {
    let has_failed = |machine: &Progress| matches!(machine.standing, Standing::Failed(_));
    let are_nodes_stopped =
        (rollout.machines.iter()).any(|machine| machine.part == Part::Node && has_failed(machine));
    rollout.machines.iter().find(|machine| {
        matches!(machine.standing, Standing::Behind(_))
            && !absent.contains(&machine.title())
            && !(machine.part == Part::Node && are_nodes_stopped)
    })
}

pub(super) fn verdict(rollout: &Rollout, revision: u64) -> anyhow::Result<usize> {
    if let Some(failure) = rollout
        .undone
        .as_ref()
        .filter(|failure| failure.revision >= revision)
    {
        bail!("{}", printable(&rollout::undone(failure)));
    }
    for machine in &rollout.machines {
        if machine.standing != Standing::Current || machine.deviates() {
            println!("  {}: {}", machine.title(), printable(&machine.state()));
        }
    }
    ensure!(
        !rollout.machines.iter().any(Progress::deviates),
        "not all machines run with revision {}",
        rollout.revision
    );
    let is_behind = |machine: &&Progress| matches!(machine.standing, Standing::Behind(_));
    Ok(rollout.machines.iter().filter(is_behind).count())
}
