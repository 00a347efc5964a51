//! Starts the machines of a local cluster, and waits until they are ready.
//!
//! - Each machine runs its command in the foreground.
//!   The same command restarts a machine that was killed or stopped.
//! - Existing machines are started together, because the store needs a quorum.
//!   New ones join afterwards, one role at a time.
//! - With a topology, the API endpoint is a load balancer in the switch's network namespace.
//!   Its address is in every server's certificate.

use super::command_line::{self, Start};
use super::outage::Outage;
use super::{Cluster, START_TIMEOUT};
use crate::profile::{Machine, Role, Topology};
use crate::{context, machine, sandbox};
use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use std::process::Command;
use std::time::Duration;
use trireme_config::api;
use trireme_config::flags::LOCAL_AUDIT_DIRECTORY;
use trireme_config::pki::Pki;
use trireme_config::saved::read_server;
use trireme_host::files;
use trireme_host::output::explain;
use trireme_host::process::Launch;
use trireme_host::steps::Steps;
use trireme_machines::cli::{LOCAL_CLUSTER, NO_TOKENS};
use trireme_machines::integrity;
use trireme_machines::overview::Overview;
use trireme_machines::setup::CONTROL_PLANE;
use trireme_machines::topology::{self, StoreKind};

/// The name of the load balancer process that listens on the API endpoint.
pub const BALANCER: &str = "balancer";
/// How long a machine gets to shut down. It covers the shutdown timeouts of its server and its agent.
pub(super) const MACHINE_STOP_TIMEOUT: Duration = Duration::from_mins(1);

/// Whether a launch makes the cluster kubectl's current context.
#[derive(Debug, Clone, Copy)]
pub(super) enum Selection {
    Select,
    Keep,
}

impl Cluster {
    pub(super) async fn launch_machines(
        &self,
        steps: &Steps,
        outage: &Outage,
        selection: Selection,
    ) -> anyhow::Result<()> {
        let first = self.first_server()?;
        if !self.profile.is_supervised(first) {
            let title = if integrity::holds_store(&self.profile.store()) {
                "checking keys and certificates"
            } else {
                "creating keys and certificates"
            };
            steps.step(title, async { self.ensure_keys() }).await?;
        }
        steps.step("creating the network", self.make_machines()).await?;
        let real = self
            .profile
            .all_machines()
            .filter(|machine| machine.role != Role::Simulator);
        let (there, new): (Vec<&Machine>, Vec<&Machine>) = real.partition(|machine| self.is_made(machine));
        let was_down = |machine: &&Machine| {
            self.profile.servers.contains(machine) && self.processes.find(&machine.name).is_none()
        };
        let restarted: Vec<&Machine> = there.iter().copied().filter(was_down).collect();
        for server in &restarted {
            // A damaged server reports that itself, and must not keep the others from starting.
            let _reported_later = self.prepare_server(server);
        }
        for machine in &there {
            self.start_machine(machine, None)?;
        }
        if there.is_empty() {
            let founding = async {
                self.start_machine(first, None)?;
                self.wait_for_server(first).await
            };
            steps
                .step(&format!("bootstrapping the cluster on {}", first.name), founding)
                .await?;
            if self.source.is_some() {
                // Print the notices from the restore's log: skipped settings, warnings, where scheduled
                // backups will go, and how to let the workloads run.
                let said = std::fs::read_to_string(self.processes.log(&first.name)).unwrap_or_default();
                let remarks = [
                    "  NOT RESTORED",
                    "  WARNING",
                    "  scheduled backups",
                    "  changed",
                    "  no workload",
                ];
                let is_remark = |line: &&str| remarks.iter().any(|remark| line.starts_with(remark));
                said.lines().filter(is_remark).for_each(|line| println!("{line}"));
                if self.profile.api_faults {
                    // The restored server has the settings of the backup.
                    let restarting = async {
                        self.restart(&first.name).await?;
                        self.wait_for_server(first).await
                    };
                    steps.step("turning API faults on", restarting).await?;
                }
            }
        }
        if self.profile.has_balancer() {
            self.start_balancer()?;
        }
        let writing = async {
            let profile = &self.profile;
            match selection {
                Selection::Select => self.write_kubeconfig(),
                Selection::Keep => context::renew(
                    &profile.name,
                    &sandbox::api_address(profile),
                    &Pki::new(&profile.pki()),
                )
                .map(drop),
            }
        };
        steps.step("writing the kubeconfig", writing).await?;
        let client = self.client()?;
        steps
            .step(
                "waiting for the API server to be ready",
                self.wait_for_api(&client),
            )
            .await?;
        self.wait_for_restarted(steps, &restarted).await?;
        if !self.profile.is_supervised(first) {
            self.publish_cluster_info(&client).await;
        }
        let founder = there.is_empty().then_some(first);
        let joining = |role: Role| -> Vec<&Machine> {
            let new = new.iter().copied();
            new.filter(|machine| machine.role == role && Some(*machine) != founder)
                .collect()
        };
        // First migrate the store to its dedicated machines, so that servers that join later
        // don't get a store member.
        self.join_store_machines(steps, &joining(Role::Store)).await?;
        if self.lacks_external_store(first)? {
            let moving = async {
                let connect = || self.access();
                topology::command::begin(&connect, StoreKind::External).await?;
                self.wait_for_move(first).await?;
                // The server's API is unavailable while it switches to the new members.
                self.wait_for_server(first).await
            };
            steps
                .step("moving the store to separate machines", moving)
                .await?;
        }
        let servers = joining(Role::Server);
        if !servers.is_empty() {
            let token = self.join_token(Role::Server).await?;
            // The store takes no member while another one starts, and a server waits only a minute for that.
            for server in servers {
                self.start_machine(server, Some(&token))?;
                steps
                    .step(&format!("joining {}", server.name), self.wait_for_server(server))
                    .await?;
            }
        }
        self.join(&joining(Role::Node)).await?;
        self.wait_for_nodes(steps, &client, outage).await?;
        // A dedicated server must have its taint before the user's first pods come.
        if first.has_runtime()
            && !new.is_empty()
            && self.profile.nodes.iter().any(|node| self.has_network(node))
        {
            let tainting = self.wait_for_taints(&client, &new);
            steps.step("labelling the servers", tainting).await?;
        }
        Ok(())
    }

    fn first_server(&self) -> anyhow::Result<&Machine> {
        self.profile
            .all_of(Role::Server)
            .next()
            .context("the cluster has no server")
    }

    /// Renews the outdated certificates of a stopped server, so that the kubeconfig gets the new ones.
    fn prepare_server(&self, machine: &Machine) -> anyhow::Result<()> {
        let root = self.profile.directory_of(machine).join("root");
        let mut server = read_server(&root.join("etc/trireme"))?;
        server.keys.pki = root.join(server.keys.pki.strip_prefix("/")?);
        server.data = root.join(server.data.strip_prefix("/")?);
        integrity::prepare(&server)
    }

    /// Waits for servers that were down. The balancer hides that they are still starting, and so do their
    /// Nodes, which stay ready for a while after a crash.
    async fn wait_for_restarted(&self, steps: &Steps, servers: &[&Machine]) -> anyhow::Result<()> {
        for server in servers {
            let what = format!("waiting for server {} to be ready", server.name);
            steps.step(&what, self.wait_for_server(server)).await?;
        }
        Ok(())
    }

    /// Waits until each new server has the control-plane label, which comes after its taint.
    async fn wait_for_taints(&self, client: &kube::Client, new: &[&Machine]) -> anyhow::Result<()> {
        let nodes: kube::Api<Node> = kube::Api::all(client.clone());
        for server in new.iter().filter(|machine| machine.role == Role::Server) {
            api::wait_for(START_TIMEOUT, || async {
                Ok(match api::bounded(nodes.get(&server.name)).await {
                    Ok(node) if node.labels().contains_key(CONTROL_PLANE) => Ok(()),
                    Ok(_) => Err(format!("{} isn't labelled yet", server.name)),
                    Err(error) => Err(explain(&error)),
                })
            })
            .await?;
        }
        Ok(())
    }

    /// Starts new machines of one kind (server, store member or node), with a join token from
    /// `trireme token create`.
    async fn join(&self, machines: &[&Machine]) -> anyhow::Result<()> {
        let Some(first) = machines.first() else {
            return Ok(());
        };
        let token = self.join_token(first.role).await?;
        for machine in machines {
            self.start_machine(machine, Some(&token))?;
        }
        Ok(())
    }

    /// Starts a machine's process unless it is already running. A new machine joins with `token`.
    pub(super) fn start_machine(&self, machine: &Machine, token: Option<&str>) -> anyhow::Result<()> {
        let profile = &self.profile;
        anyhow::ensure!(
            !super::fault::lacks_power(profile, &machine.name),
            "the power cut of {} is unfinished; run `trireme fault heal -p {}`",
            machine.name,
            profile.name
        );
        if machine.has_runtime() && self.processes.find(&machine.name).is_none() {
            super::fault::kernel::wake(profile, &machine.name);
        }
        // The output goes to a log, so it must not contain tokens.
        let mut environment = vec![(NO_TOKENS, "true".to_owned()), (LOCAL_CLUSTER, "true".to_owned())];
        let clock = super::fault::clock_file(profile, &machine.name);
        environment.push((trireme_roles::clock::SHIFT_FILE, clock.display().to_string()));
        let data = profile.agent_data(machine);
        environment.push((nodeagent_server::DATA_ON_HOST, data.display().to_string()));
        if profile.has_own_files {
            environment.push((nodeagent_server::OWN_PATHS, machine::OWN_PATHS.to_owned()));
        }
        let audit = profile.logs().join(format!("{}-audit", machine.name));
        environment.push((LOCAL_AUDIT_DIRECTORY, audit.display().to_string()));
        // A token is never an argument, because any user can read those.
        match token {
            Some(token) if profile.is_supervised(machine) => {
                environment.push(("TRIREME_TOKEN", token.to_owned()))
            }
            Some(token) => {
                files::private_directory(&profile.directory_of(machine))?;
                files::write(&profile.token_file(machine), token.as_bytes(), files::SECRET)?;
            }
            None => {}
        }
        let source;
        let start = match token {
            Some(_) => Start::Join,
            None if machine == self.first_server()? && !self.is_made(machine) => {
                source = self
                    .source
                    .as_ref()
                    .map(|source| source.for_nodes(profile))
                    .transpose()?;
                Start::Bootstrap(source.as_ref())
            }
            None => Start::Resume,
        };
        let mut args = command_line::machine_args(profile, machine, start);
        if profile.is_supervised(machine) {
            // The profile doesn't keep the list, because the store does.
            if matches!(start, Start::Bootstrap(None)) && !self.disabled.is_empty() {
                args.push(format!("--disable={}", self.disabled));
            }
        } else if self.processes.find(&machine.name).is_none() {
            args = match machine.role {
                Role::Server => self.configure_server(&args)?,
                _ => self.configure_node(machine, args)?,
            };
        }
        self.processes.start(&Launch {
            name: &machine.name,
            entrance: machine::entrance(profile, machine),
            program: &self.program,
            environment,
            args,
        })?;
        Ok(())
    }

    fn start_balancer(&self) -> anyhow::Result<()> {
        self.processes.start(&Launch {
            name: BALANCER,
            entrance: vec![format!("--net=/run/netns/{}", self.profile.lan_namespace())],
            program: &self.program,
            environment: Vec::new(),
            args: command_line::balancer_args(&self.profile),
        })?;
        Ok(())
    }

    /// Stops a machine's process gracefully, and starts it again from the cluster's current binary.
    /// Its pods keep running.
    pub async fn restart(&self, name: &str) -> anyhow::Result<()> {
        self.stop_machine(name).await?;
        self.start_again(name)
    }

    /// Stops a machine's process gracefully. Its pods keep running.
    pub async fn stop_machine(&self, name: &str) -> anyhow::Result<()> {
        self.processes.stop(name, MACHINE_STOP_TIMEOUT).await
    }

    async fn wait_for_api(&self, client: &kube::Client) -> anyhow::Result<()> {
        let servers: Vec<&Machine> = self.profile.all_of(Role::Server).collect();
        let ready = || async {
            let is_running = |server: &&Machine| self.processes.find(&server.name).is_some();
            ensure!(servers.iter().any(is_running), "no server is running");
            Ok(api::ready(client).await.map_err(|error| explain(&error)))
        };
        let first = servers.get(..1).unwrap_or_default();
        let waited = api::wait_for(START_TIMEOUT, ready).await;
        waited.map_err(|error| self.failed_wait("the control plane", &error, first))
    }

    /// Waits until a server is part of the cluster, and its own API server is ready.
    pub(super) async fn wait_for_server(&self, server: &Machine) -> anyhow::Result<()> {
        api::wait_for(START_TIMEOUT, || async {
            self.must_run(&server.name)?;
            if !self.is_made(server) {
                return Ok(Err("it is still being set up".to_owned()));
            }
            let client = self.access()?.client_of(&self.profile.api_of(server))?;
            Ok(api::ready(&client).await.map_err(|error| explain(&error)))
        })
        .await
        .map_err(|error| self.failed_wait(&format!("server {}", server.name), &error, &[server]))
    }

    /// Joins new store machines one after the other, as the store takes no member while another one starts.
    pub(super) async fn join_store_machines(
        &self,
        steps: &Steps,
        machines: &[&Machine],
    ) -> anyhow::Result<()> {
        for &machine in machines {
            let joining = async {
                self.join(&[machine]).await?;
                let address = self.profile.address_of(machine).to_string();
                api::wait_for(START_TIMEOUT, || async {
                    self.must_run(&machine.name)?;
                    let (overview, _) = Overview::for_control_plane(&self.access()?).await;
                    Ok(overview.is_well(&address))
                })
                .await
                .map_err(|error| self.failed_wait("the store", &error, &[machine]))
            };
            steps.step(&format!("joining {}", machine.name), joining).await?;
        }
        Ok(())
    }

    /// Whether a cluster that is being created with an external store still has it on its only server.
    fn lacks_external_store(&self, first: &Machine) -> anyhow::Result<bool> {
        let profile = &self.profile;
        Ok(profile.topology.is_some_and(Topology::has_external_store)
            && profile
                .servers
                .iter()
                .all(|server| server == first || !self.is_made(server))
            && read_server(&profile.pki())?.external.urls.is_empty())
    }

    /// Waits until the first server has given up its member.
    async fn wait_for_move(&self, first: &Machine) -> anyhow::Result<()> {
        api::wait_for(START_TIMEOUT * 2, || async {
            self.must_run(&first.name)?;
            Ok(if self.lacks_external_store(first)? {
                Err("the server still uses its own member")
            } else {
                Ok(())
            })
        })
        .await
        .map_err(|error| self.failed_wait("the store", &error, &[first]))
    }

    /// Whether the machine has been set up, so that it starts without a new token.
    pub(super) fn is_made(&self, machine: &Machine) -> bool {
        if !self.profile.is_supervised(machine) {
            // A stopped node always joins again, because its certificate may have expired meanwhile.
            return machine.role == Role::Server || self.processes.find(&machine.name).is_some();
        }
        // The configuration file is written last.
        let file = match machine.role {
            Role::Node | Role::Simulator => "agent.yaml",
            Role::Server | Role::Store => "server.yaml",
        };
        let directory = self.profile.config_directory(machine);
        directory.join(file).exists()
    }

    /// Creates a join token by running `trireme token create` on a server, as an administrator would.
    async fn join_token(&self, role: Role) -> anyhow::Result<String> {
        let mut servers = self.profile.all_of(Role::Server);
        let running =
            servers.find(|server| self.processes.find(&server.name).is_some() && self.is_made(server));
        let server = running.context("no server is running")?;
        let mut command = Command::new("nsenter");
        command.args(machine::entrance(&self.profile, server)).arg("--");
        command.arg(&self.program).args(["token", "create"]);
        if server.is_beside_switch() {
            // This server sees the host's `/etc/trireme`, which may belong to another cluster.
            command.args(["--profile", &self.profile.name, "--hours", "1"]);
        }
        match role {
            Role::Server => command.arg("--server"),
            Role::Store => command.arg("--store"),
            Role::Node | Role::Simulator => &mut command,
        };
        command.env_remove("TRIREME_PROFILE");
        let output = tokio::task::spawn_blocking(move || command.output()).await??;
        let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
        ensure!(
            output.status.success(),
            "failed to create a token: {}",
            text(&output.stderr)
        );
        Ok(text(&output.stdout))
    }
}
