//! The arguments of each process of a local cluster.
//!
//! With a topology, machines run `trireme init` and `trireme join`, which set them up and supervise their
//! server and agent. Without one, they run `trireme server` and `trireme agent` directly, which saves the
//! supervisors and the balancer ([`super::plain`]). `trireme upgrade --binary` passes these arguments to other
//! releases too.

use crate::profile::{Machine, Profile, Role};
use anyhow::Context as _;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use trireme_host::files;

/// The settings of `--upstream-timings` for servers. Tolerations of 300 s also turn early replacements off.
pub const UPSTREAM_SERVER_TIMINGS: [(&str, &str); 4] = [
    ("default-not-ready-toleration-seconds", "300"),
    ("default-unreachable-toleration-seconds", "300"),
    ("node-monitor-period", "5s"),
    ("node-monitor-grace-period", "50s"),
];
pub const UPSTREAM_NODE_TIMINGS: [(&str, &str); 2] = [
    ("node-lease-duration-seconds", "40"),
    ("node-status-update-frequency", "10s"),
];

/// The backup from which a new cluster's first server is restored.
#[derive(Debug, Clone)]
pub struct Source {
    pub backup: PathBuf,
    /// File whose content is the backup's passphrase.
    pub key_file: PathBuf,
}

impl Source {
    /// Nodes have their own `/var` and `/run`, so this copies files from there to the cluster's directory.
    pub fn for_nodes(&self, profile: &Profile) -> anyhow::Result<Self> {
        let visible = |file: &Path, name: &str| {
            let found = file.canonicalize()?;
            if !found.starts_with("/var") && !found.starts_with("/run") {
                return anyhow::Ok(found);
            }
            let directory = profile.directory().join("restored-from");
            files::private_directory(&directory)?;
            std::fs::copy(found, directory.join(name))?;
            Ok(directory.join(name))
        };
        let visible = |file: &Path, name| {
            visible(file, name).with_context(|| format!("failed to read {}", file.display()))
        };
        Ok(Self {
            backup: visible(&self.backup, "backup")?,
            key_file: visible(&self.key_file, "passphrase")?,
        })
    }
}

/// Why a machine is started.
#[derive(Debug, Clone, Copy)]
pub enum Start<'a> {
    /// It creates the cluster, from a backup if there is one.
    Bootstrap(Option<&'a Source>),
    Join,
    Resume,
}

#[derive(Default)]
struct Arguments(Vec<String>);

impl Arguments {
    fn word(&mut self, word: impl Display) -> &mut Self {
        self.0.push(word.to_string());
        self
    }

    fn flag(&mut self, name: &str, value: impl Display) -> &mut Self {
        self.word(name).word(value)
    }

    fn words(&mut self, words: Vec<String>) -> &mut Self {
        self.0.extend(words);
        self
    }
}

/// Returns the arguments of a server, a store member or a node.
pub fn machine_args(profile: &Profile, machine: &Machine, start: Start<'_>) -> Vec<String> {
    let endpoint = profile.control_address();
    let mut args = Arguments::default();
    match (machine.role, start) {
        _ if machine.is_beside_switch() => args
            .word("server")
            .flag("--data", profile.store().display())
            .flag("--pki", profile.pki().display())
            .words(profile.network_flags()),
        _ if !profile.is_supervised(machine) => args
            .word("agent")
            .flag("--server", profile.api_address())
            .flag("--ca", profile.config_directory(machine).join("ca.crt").display())
            .flag("--token-file", profile.token_file(machine).display())
            .flag("--data", profile.agent_data(machine).display())
            .flag("--run", profile.run_directory_of(machine).display())
            .words(profile.network_flags())
            .words(profile.cni_flags()),
        (_, Start::Bootstrap(Some(source))) => args
            .word("restore")
            .word(source.backup.display())
            .word("--copy")
            .flag("--key-file", source.key_file.display())
            .flag("--endpoint", endpoint),
        (_, Start::Bootstrap(None)) => args
            .word("init")
            .flag("--endpoint", endpoint)
            .words(profile.network_flags())
            .words(profile.cni_flags()),
        // The network flags are left out, because a restored cluster keeps the settings of its backup.
        (_, Start::Resume) if profile.servers.first() == Some(machine) => {
            args.word("init").flag("--endpoint", endpoint)
        }
        (Role::Server, _) => args.word("join").word(endpoint).word("--server"),
        (Role::Store, _) => args.word("join").word(endpoint).word("--store"),
        (Role::Node | Role::Simulator, _) => args.word("join").word(endpoint),
    };
    args.flag("--name", &machine.name);
    if profile.is_supervised(machine) {
        args.word("--foreground");
    }
    args.flag("--address", profile.address_of(machine));
    if let Some(region) = profile.region_of(machine) {
        // Each region is also a zone, so that the scheduler spreads pods over regions by default.
        args.flag("--region", region).flag("--zone", region);
    }
    // Servers that join take this setting from the first one. `trireme backup restore` has no such flag.
    let is_first = machine.is_beside_switch() || profile.servers.first() == Some(machine);
    if profile.api_faults && is_first && !matches!(start, Start::Bootstrap(Some(_))) {
        args.word("--api-faults");
    }
    // A cluster that is created with nodes keeps its servers free of pods. A later node changes nothing.
    if matches!(start, Start::Bootstrap(None)) && profile.topology.is_some() && !profile.nodes.is_empty() {
        args.word("--dedicated-servers");
    }
    if profile.upstream_timings {
        let server_timings = UPSTREAM_SERVER_TIMINGS.iter().filter(|_| is_first);
        let node_timings = UPSTREAM_NODE_TIMINGS.iter().filter(|_| machine.has_runtime());
        for (key, value) in server_timings
            .chain(node_timings)
            .filter(|_| !matches!(start, Start::Bootstrap(Some(_))))
        {
            args.word(format!("--{key}={value}"));
        }
    }
    if machine.has_runtime() {
        args.words(profile.node_size.flags());
        for mirror in &profile.registry_mirrors {
            args.flag("--registry-mirror", mirror);
        }
        for handler in &profile.runtime_handlers {
            args.flag("--runtime-handler", handler);
        }
    }
    args.0
}

pub fn balancer_args(profile: &Profile) -> Vec<String> {
    let mut args = Arguments::default();
    args.word("balancer")
        .flag("--listen", profile.api_address())
        .flag("--kubeconfig", profile.pki().join("admin.conf").display())
        .flag("--keep", profile.directory().join("servers").display());
    for server in &profile.servers {
        args.flag("--server", profile.api_of(server));
    }
    args.0
}

#[cfg(test)]
mod tests {
    use super::{Start, machine_args};
    use crate::profile::Profile;

    fn lines(fields: &str) -> Vec<String> {
        let common = r#""name":"b","slot":7,"nodes":[{"name":"b-1","number":1}],"registry_mirrors":["r=m"]"#;
        let profile = Profile::parse(&format!("{{{common},{fields}}}")).expect("a known format");
        let line = |machine| machine_args(&profile, machine, Start::Resume).join(" ");
        profile.all_machines().map(line).collect()
    }

    #[test]
    fn a_cluster_without_a_topology_keeps_its_released_directories_and_addresses() {
        for (fields, range) in [
            (r#""version":1"#, ""),
            (
                r#""version":4,"large_pod_range":true"#,
                " --pod-cidr 10.160.0.0/11",
            ),
        ] {
            let server = format!(
                "server --data /var/lib/trireme/b/store --pki /var/lib/trireme/b/pki{range} \
                 --name control-plane --address 10.200.7.1"
            );
            let agent = format!(
                "agent --server 10.200.7.1:6443 --ca /var/lib/trireme/b/nodes/b-1/root/etc/trireme/ca.crt \
                 --token-file /var/lib/trireme/b/nodes/b-1/join-token --data /var/lib/trireme/b/nodes/b-1 \
                 --run /run/trireme/b/nodes/b-1{range} --name b-1 --address 10.200.7.11 --registry-mirror r=m"
            );
            assert_eq!(lines(fields), [server, agent]);
        }
    }

    #[test]
    fn only_machines_with_a_runtime_get_its_handlers() {
        let lines = lines(r#""version":1,"runtime_handlers":["crun"]"#);
        let has_handler = lines.iter().map(|line| line.ends_with(" --runtime-handler crun"));
        assert_eq!(has_handler.into_iter().collect::<Vec<_>>(), [false, true]);
    }

    #[test]
    fn api_faults_go_to_the_server_and_a_size_to_the_nodes() {
        let lines = lines(r#""version":5,"api_faults":true,"node_size":{"cpus":2,"memory_mib":1024}"#);
        let have = |flags: &str| lines.iter().map(|line| line.contains(flags)).collect::<Vec<_>>();
        assert_eq!(have(" --api-faults"), [true, false]);
        assert_eq!(have(" --node-cpus=2 --node-memory-mib=1024"), [false, true]);
    }

    #[test]
    fn init_and_join_take_the_upstream_timings() {
        use clap::Parser as _;
        let flags = |timings: &[(&str, &str)]| -> String {
            timings
                .iter()
                .map(|(key, value)| format!(" --{key}={value}"))
                .collect()
        };
        let (server, node) = (
            flags(&super::UPSTREAM_SERVER_TIMINGS[..]),
            flags(&super::UPSTREAM_NODE_TIMINGS[..]),
        );
        for line in [
            format!("trireme init{server}{node}"),
            format!("trireme join a{node}"),
        ] {
            trireme_machines::cli::Cli::try_parse_from(line.split(' ')).expect(&line);
        }
    }

    #[test]
    fn upstream_timings_go_to_the_server_and_to_the_nodes() {
        let lines = lines(r#""version":5,"upstream_timings":true"#);
        let have = |flag: &str| lines.iter().map(|line| line.contains(flag)).collect::<Vec<_>>();
        assert_eq!(have(" --node-monitor-grace-period=50s"), [true, false]);
        assert_eq!(have(" --node-lease-duration-seconds=40"), [false, true]);
    }

    #[test]
    fn the_machines_of_a_topology_resume_without_network_flags() {
        let machines = r#""topology":"ha-external","dual_stack":true,
            "servers":[{"name":"s1","number":1,"role":"server"},{"name":"s2","number":2,"role":"server"}],
            "stores":[{"name":"t1","number":1,"role":"store"}]"#;
        for format in [r#""version":2"#, r#""version":3,"store_disk_mib":2048"#] {
            assert_eq!(
                lines(&format!("{format},{machines}")),
                [
                    "init --endpoint 10.200.7.1 --name s1 --foreground --address 10.200.7.2 --registry-mirror r=m",
                    "join 10.200.7.1 --server --name s2 --foreground --address 10.200.7.3 --registry-mirror r=m",
                    "join 10.200.7.1 --store --name t1 --foreground --address 10.200.7.241",
                    "join 10.200.7.1 --name b-1 --foreground --address 10.200.7.11 --registry-mirror r=m",
                ]
            );
        }
    }
}
