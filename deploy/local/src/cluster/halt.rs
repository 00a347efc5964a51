//! Stops the machines of a local cluster.
//!
//! Servers stop together, so the last status of a pod on a server may not be stored.

use super::forwarder::FORWARDER;
use super::launch::{BALANCER, MACHINE_STOP_TIMEOUT};
use super::resolver::RESOLVER;
use super::{Cluster, fault, pause};
use crate::profile::{Machine, Role};
use crate::{machine, network};
use anyhow::Context as _;
use rustix::process::Signal;
use std::time::Duration;
use trireme_host::steps::Steps;
use trireme_host::{files, process};
use trireme_machines::foreground::ShutdownNotice;

/// How long a stopping process gets to release leases, finish requests and sync its data.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long containers get to exit if no agent has stopped them.
const CONTAINER_STOP_TIMEOUT: Duration = Duration::from_secs(5);

impl Cluster {
    /// Like [`Self::halt`], but the agents first end their pods, as at the shutdown of a real machine.
    pub(super) async fn shut_down(&self) -> anyhow::Result<()> {
        let notices = self
            .profile
            .with_runtime()
            .map(|node| self.announce_shutdown(node));
        let _notices = notices.collect::<anyhow::Result<Vec<_>>>()?;
        self.halt().await
    }

    /// Returns `None` if the node isn't running.
    pub(super) fn announce_shutdown(&self, node: &Machine) -> anyhow::Result<Option<ShutdownNotice>> {
        let running = self.processes.find(&node.name);
        let notice = running.map(|_| ShutdownNotice::give(&self.profile.run_directory_of(node)));
        notice
            .transpose()
            .with_context(|| format!("failed to announce the shutdown to node {}", node.name))
    }

    /// Stops every process of the cluster and removes its network.
    pub(super) async fn halt(&self) -> anyhow::Result<()> {
        pause::resume(self);
        let steps = Steps::begin(&format!("stopping cluster `{}`:", self.profile.name));
        // A full or slow disk would keep its store member from shutting down cleanly.
        let mut machines = self.profile.machines();
        machines.try_for_each(|machine| fault::heal_disk(&self.profile, &machine.name))?;
        // Stop the nodes first, because they report to the control plane while they shut down.
        for roles in [[Role::Simulator, Role::Node], [Role::Server, Role::Store]] {
            let machines: Vec<_> = roles
                .into_iter()
                .flat_map(|role| self.profile.all_of(role))
                .collect();
            // Signal them all at once. Otherwise the grace periods of the nodes would add up, and the last
            // servers would wait for a quorum that is gone.
            for machine in &machines {
                self.processes.ask_to_stop(&machine.name);
            }
            for machine in machines {
                let what = match machine.role {
                    Role::Node => "node ",
                    Role::Server | Role::Store | Role::Simulator => "",
                };
                let title = format!("stopping {what}{}", machine.name);
                steps.step(&title, self.halt_machine(machine)).await?;
            }
        }
        steps
            .step("removing the network", async {
                self.processes.stop(BALANCER, STOP_TIMEOUT).await?;
                process::end(
                    &process::namespace_processes(&self.profile.lan_namespace()),
                    CONTAINER_STOP_TIMEOUT,
                )
                .await?;
                self.processes.stop(FORWARDER, STOP_TIMEOUT).await?;
                self.processes.stop(RESOLVER, STOP_TIMEOUT).await?;
                files::remove(&machine::resolv_conf(&self.profile))?;
                fault::forget(&self.profile)?;
                network::remove(&self.profile)
            })
            .await
    }

    pub(super) async fn halt_machine(&self, machine: &Machine) -> anyhow::Result<()> {
        self.end_processes(machine).await?;
        machine::remove(&self.profile, machine)
    }

    pub(super) async fn end_processes(&self, machine: &Machine) -> anyhow::Result<()> {
        let namespace = self.profile.namespace_of(machine);
        // Paused processes don't react to SIGTERM.
        for process in process::namespace_processes(&namespace) {
            process.signal(Signal::CONT);
        }
        let time_limit = if ShutdownNotice::is_given(&self.profile.run_directory_of(machine)) {
            MACHINE_STOP_TIMEOUT
        } else {
            STOP_TIMEOUT
        };
        // Stop the agent first, or it would restart its containers.
        self.processes.stop(&machine.name, time_limit).await?;
        process::end(&process::namespace_processes(&namespace), CONTAINER_STOP_TIMEOUT).await
    }
}
