//! Refuses a rolling upgrade while a machine runs a release before [`OLDEST_PEER`].
//!
//! Only what is known to run counts. A machine that is down has left its record behind, but may come back with any
//! binary, and stopping all machines is one of the two ways out. A kubelet names no release at all.
//!
//! Only the binary that runs the command can check. One of 0.4.0 doesn't, and neither does a reboot after a package
//! manager has replaced the binary. So `trireme status` and `trireme doctor` warn of such machines too.

use super::release::{Release, version_of};
use crate::desired::state::report_of;
use crate::records;
use apiserver_server::store_health::Machine;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use kube::api::Api;
use kuberules::status::node_readiness;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;
use support::Env;
use tokio::time::timeout;
use trireme_config::api::bounded;
use trireme_config::members::CLIENT_PORT;
use trireme_config::simulated_nodes::real_nodes;
use trireme_config::store::StoreClient;
use trireme_host::output::{explain, printable};
use trireme_host::process::Identity;
use trireme_host::version::{OLDEST_PEER, is_too_old};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How many machines the refusal names.
const MAX_NAMED: usize = 10;

#[derive(Debug, thiserror::Error)]
#[error(
    "a rolling upgrade starts from {OLDEST_PEER} or later, but {0}; nothing was changed. Upgrade to {OLDEST_PEER} first, \
     with the binary of that release. Or stop all machines, and then start all with the new binary. The manual's \
     page on upgrades has the steps"
)]
pub struct TooOld(String);

/// The versions that machines are known to run. A machine's server and agent may have different ones.
#[derive(Debug, Default)]
pub(crate) struct Versions(BTreeSet<(String, String)>);

impl Versions {
    /// Asks the binary of a running process, which may no longer be the one at its path.
    pub fn add_process(&mut self, machine: &str, process: Identity) {
        let directory = format!("/proc/{}", process.pid);
        let owner = |directory: &str| Some(Path::new(directory).metadata().ok()?.uid());
        // Any user can start a process that looks like a server, and root must not run that user's program.
        if owner(&directory) != owner("/proc/self") {
            return;
        }
        match version_of(&Path::new(&directory).join("exe")) {
            Ok(version) => self.add(machine, &version),
            Err(error) => warn(machine, &error),
        }
    }

    /// Adds the servers and store machines, and with a client for the API also the nodes.
    /// What can't be read is only a warning, because the upgrade may be what repairs the cluster.
    pub async fn add_cluster(&mut self, env: &Env, store: &StoreClient, admin: Option<&kube::Client>) {
        match records::all(store).await {
            Ok(machines) => self.add_control_plane(env, machines).await,
            Err(error) => warn("the servers", &error),
        }
        let Some(admin) = admin else { return };
        match bounded(Api::<Node>::all(admin.clone()).list(&real_nodes())).await {
            Ok(nodes) => self.add_nodes(&nodes.items),
            Err(error) => warn("the nodes", &error),
        }
    }

    /// A record doesn't say whether its machine runs, so this tries the port of each one that is too old.
    async fn add_control_plane(&mut self, env: &Env, mut machines: Vec<Machine>) {
        machines.retain(|machine| is_too_old(&machine.release));
        let listens = async |machine: &Machine| {
            let member = || format!("{}:{CLIENT_PORT}", machine.address);
            let address = machine.api.clone().unwrap_or_else(member);
            matches!(
                timeout(CONNECT_TIMEOUT, env.net.connect(&address)).await,
                Ok(Ok(_))
            )
        };
        let answers = join_all(machines.iter().map(listens)).await;
        for (machine, runs) in machines.iter().zip(answers) {
            if runs {
                self.add(&machine.name, &machine.release);
            }
        }
    }

    fn add_nodes(&mut self, nodes: &[Node]) {
        for node in nodes {
            // An agent that isn't ready still runs. The condition of a silent one is unknown.
            let runs = node_readiness(node).is_some_and(|ready| ready.status != "Unknown");
            if runs && let Some(report) = report_of(node) {
                self.add(&node.name_any(), &report.release);
            }
        }
    }

    fn add(&mut self, machine: &str, version: &str) {
        self.0.insert((machine.to_owned(), version.to_owned()));
    }

    /// Like [`Self::check`], but lets a machine go back to a release that is too old itself, to match its peers.
    pub fn check_for(&self, release: &Release) -> Result<(), TooOld> {
        if is_too_old(&release.version) {
            return Ok(());
        }
        self.check()
    }

    pub fn check(&self) -> Result<(), TooOld> {
        let mut named: Vec<String> = self
            .0
            .iter()
            .filter(|(_, version)| is_too_old(version))
            .map(|(machine, version)| format!("{machine} runs {version}"))
            .collect();
        if named.is_empty() {
            return Ok(());
        }
        if named.len() > MAX_NAMED {
            let others = named.split_off(MAX_NAMED).len();
            named.push(format!("and {others} more"));
        }
        // A node writes its own report.
        Err(TooOld(printable(&named.join(", "))))
    }
}

pub(super) fn warn(whose: &str, error: &anyhow::Error) {
    eprintln!(
        "warning: failed to find the release of {whose}: {}",
        explain(error)
    );
}

#[cfg(test)]
mod tests {
    use super::{Env, MAX_NAMED, Machine, Node, OLDEST_PEER, Release, Versions};
    use crate::desired::state::REPORT;
    use serde_json::json;

    const OLD: &str = "0.3.0+20261201120000.3baec309";

    fn refusal(versions: &Versions) -> String {
        versions.check().expect_err("refused").to_string()
    }

    #[test]
    fn the_refusal_names_the_old_machines_and_both_ways() {
        let mut versions = Versions::default();
        versions.add("m1", &format!("{OLDEST_PEER}+20270101120000.abcdef12"));
        versions.check().expect("a build of the previous release");
        versions.add("m2", OLD);
        versions.add("w1", "0.2.0");
        let said = refusal(&versions);
        assert!(
            said.contains(&format!("but m2 runs {OLD}, w1 runs 0.2.0;")),
            "{said}"
        );
        assert!(
            said.contains(&format!("Upgrade to {OLDEST_PEER} first")) && said.contains("stop all machines")
        );
        for number in 0..MAX_NAMED {
            versions.add(&format!("x{number}"), OLD);
        }
        assert!(refusal(&versions).contains(", and 2 more;"));
    }

    #[test]
    fn a_machine_may_go_back_to_the_release_of_its_old_peers() {
        let release = |version: &str| Release {
            path: "/new".into(),
            digest: String::new(),
            version: version.to_owned(),
        };
        let mut versions = Versions::default();
        versions.add("m2", OLD);
        assert!(versions.check_for(&release(OLD)).is_ok());
        assert!(versions.check_for(&release(OLDEST_PEER)).is_err());
    }

    #[test]
    fn kubelets_and_silent_nodes_do_not_count() {
        let node = |name: &str, status: &str, release: Option<&str>| -> Node {
            let report = release.map(|release| json!({REPORT: json!({"release": release}).to_string()}));
            serde_json::from_value(json!({
                "metadata": {"name": name, "annotations": report},
                "status": {"conditions": [{"type": "Ready", "status": status}]},
            }))
            .expect("a Node")
        };
        let mut versions = Versions::default();
        versions.add_nodes(&[node("kubelet", "True", None), node("down", "Unknown", Some(OLD))]);
        versions.check().expect("nothing old is known to run");
        versions.add_nodes(&[node("unready", "False", Some(OLD))]);
        assert!(refusal(&versions).contains("but unready runs 0.3.0"));
    }

    #[tokio::test]
    async fn the_record_of_a_server_counts_only_while_it_listens() {
        // A socket that is bound keeps its port, and refuses connections until it listens.
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let server = Machine {
            name: "m2".to_owned(),
            api: Some(socket.local_addr().expect("an address").to_string()),
            release: OLD.to_owned(),
            ..Machine::default()
        };
        let env = Env::production();
        let mut versions = Versions::default();
        versions.add_control_plane(&env, vec![server.clone()]).await;
        versions.check().expect("it is down");
        let _listener = socket.listen(1).expect("listening");
        versions.add_control_plane(&env, vec![server]).await;
        assert!(refusal(&versions).contains("but m2 runs 0.3.0"));
    }
}
