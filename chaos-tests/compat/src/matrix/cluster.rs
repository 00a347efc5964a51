//! Three machines with systemd that are servers and nodes, and a fourth with a registry and a resolver.

use results::{Side, version_of};
use std::path::{Path, PathBuf};
use std::process::Command;
use test_harness::host::{Daemon, input, output};
use test_harness::paths::repository;
use test_harness::wait::until;
use test_harness::{Lan, Machine};

/// The applications that write to a volume.
pub const VOLUMES: [&str; 2] = ["writer", "stateful"];
const STOCK_PROGRAMS: &str =
    "etcd coredns kubelet kube-proxy kube-apiserver kube-controller-manager kube-scheduler";
/// One certificate serves the webhook and kube-apiserver.
const CERTIFICATE: &str = "cd /etc/matrix
    openssl req -x509 -config /dev/null -newkey rsa:2048 -nodes -keyout tls.key -out tls.crt -subj /CN=matrix \
    -addext subjectAltName=DNS:webhook.default.svc,IP:10.96.0.1,IP:10.77.0.1,IP:10.77.0.2,IP:10.77.0.3";

#[derive(Clone, Copy)]
pub enum Distribution<'a> {
    /// The binary.
    Trireme(&'a Path),
    /// The directory of the programs.
    Kubernetes(&'a Path),
}

impl Distribution<'_> {
    pub fn name(self) -> &'static str {
        match self {
            Self::Trireme(_) => "trireme",
            Self::Kubernetes(_) => "kubernetes",
        }
    }

    /// Fails if a program is missing.
    pub fn describe(self) -> anyhow::Result<Side> {
        for (_, program) in self.programs() {
            anyhow::ensure!(program.is_file(), "{} is missing", program.display());
        }
        match self {
            Self::Trireme(binary) => Side::trireme(binary),
            Self::Kubernetes(directory) => {
                let [kubelet, etcd, dns] =
                    ["kubelet", "etcd", "coredns"].map(|name| version_of(&directory.join(name)));
                Ok(Side {
                    name: "Kubernetes".to_owned(),
                    version: format!("{} with etcd {} and {}", kubelet?, etcd?, dns?.replace('-', " ")),
                })
            }
        }
    }

    fn programs(self) -> Vec<(&'static str, PathBuf)> {
        match self {
            Self::Trireme(binary) => vec![("trireme", binary.to_owned())],
            Self::Kubernetes(directory) => STOCK_PROGRAMS
                .split(' ')
                .map(|name| (name, directory.join(name)))
                .collect(),
        }
    }
}

pub struct Cluster {
    pub machines: [Machine; 3],
    /// The index of the machine that faults hit.
    pub target: usize,
    distribution: &'static str,
    _outside: (Daemon, Machine),
    pub lan: Lan,
}

impl Cluster {
    /// Also creates the applications. The machines' journals go to `logs` at the end.
    pub fn create(distribution: Distribution<'_>, logs: &Path) -> anyhow::Result<Self> {
        // Only machines without systemd get the LAN's program.
        let lan = Lan::new("/bin/true");
        let outside = lan.machine(9);
        let mut servers = outside.command("/usr/bin/python3", &["-B", "-m", "matrix.outside"]);
        servers.env("PYTHONPATH", repository("chaos-tests/compat"));
        let cluster = Self {
            machines: [1, 2, 3].map(|number| lan.booted_machine(number, "/var/lib")),
            target: 0,
            distribution: distribution.name(),
            _outside: (Daemon::spawn(&mut servers, &logs.join("outside.log"))?, outside),
            lan,
        };
        for (index, machine) in cluster.machines.iter().enumerate() {
            let journal = logs.join(format!("{}-{}.log", distribution.name(), machine.name()));
            std::os::unix::fs::symlink(journal, machine.log())?;
            provision(machine, index + 1, distribution)?;
        }
        let first = &cluster.machines[0];
        first.query(CERTIFICATE)?;
        let mut shared = vec!["/etc/matrix/tls.crt", "/etc/matrix/tls.key"];
        let mut apply = "apply --validate=false -f /etc/matrix/applications.yaml".to_owned();
        match distribution {
            Distribution::Trireme(_) => {
                first.query("trireme token generate --server > /etc/matrix/token")?;
                shared.push("/etc/matrix/token");
            }
            Distribution::Kubernetes(_) => apply.push_str(" -f /etc/matrix/coredns.yaml"),
        }
        for machine in &cluster.machines {
            for file in &shared {
                machine.write(file, first.read(file));
            }
        }
        cluster.operate_all("install")?;
        for machine in &cluster.machines {
            let line = format!("wait --for=condition=Ready node/{}", machine.name());
            until("the nodes are ready", || cluster.kubectl(&line))?;
        }
        cluster.kubectl(&apply)?;
        Ok(cluster)
    }

    pub fn target(&self) -> &Machine {
        &self.machines[self.target]
    }

    /// A machine that isn't the target.
    pub fn bystander(&self) -> &Machine {
        &self.machines[(self.target + 1) % self.machines.len()]
    }

    pub fn kubectl(&self, line: &str) -> anyhow::Result<String> {
        output(
            &mut self
                .bystander()
                .kubectl_command(&format!("--request-timeout=20s {line}")),
        )
    }

    pub fn apply(&self, object: &serde_json::Value) -> anyhow::Result<()> {
        let mut apply = self.bystander().kubectl_command("apply --validate=false -f -");
        output(apply.stdin(input(object.to_string()))).map(drop)
    }

    /// Runs a verb of the distribution's script.
    pub fn operate(&self, machine: &Machine, verb: &str) -> anyhow::Result<()> {
        let script = format!("timeout 600 sh /etc/matrix/{}.sh {verb}", self.distribution);
        machine.query(&script).map(drop)
    }

    /// Runs it on one machine after the other.
    pub fn operate_all(&self, verb: &str) -> anyhow::Result<()> {
        self.machines
            .iter()
            .try_for_each(|machine| self.operate(machine, verb))
    }

    pub fn boot_target(&mut self) -> anyhow::Result<()> {
        self.machines[self.target].power_on(None)?;
        finish_boot(self.target())?;
        self.operate(self.target(), "boot")
    }

    /// Returns the lines that pods have written to a volume since the last call.
    pub fn take_writes(&self, volume: &str) -> anyhow::Result<String> {
        let script = format!("cd /var/lib/volumes/{volume} && touch writes && cat writes && : > writes");
        self.machines
            .iter()
            .map(|machine| machine.query(&script))
            .collect()
    }
}

fn finish_boot(machine: &Machine) -> anyhow::Result<()> {
    // Until then, commands would see the host's files.
    let has_own_root = format!("grep -x {} /etc/hostname", machine.name());
    until("the machine has its root", || machine.query(&has_own_root))?;
    machine.wait_for_boot()?;
    // systemd does this on a real machine, but not in a container.
    machine.query("mount --make-rshared /").map(drop)
}

fn provision(machine: &Machine, number: usize, distribution: Distribution<'_>) -> anyhow::Result<()> {
    finish_boot(machine)?;
    machine.sh(&format!(
        "mkdir -p /etc/matrix /var/lib/volumes; cd /var/lib/volumes; mkdir {}
         echo {number} > /etc/matrix/number
         rm -f /etc/resolv.conf; echo nameserver 10.77.0.9 > /etc/resolv.conf",
        VOLUMES.join(" ")
    ));
    for entry in std::fs::read_dir(repository("chaos-tests/compat/matrix"))? {
        let entry = entry?;
        if entry.path().is_file() {
            machine.upload(
                &entry.path(),
                &format!("/etc/matrix/{}", entry.file_name().display()),
            )?;
        }
    }
    let kubectl = output(Command::new("sh").args(["-c", "command -v kubectl"]))?;
    let mut programs = distribution.programs();
    programs.push(("kubectl", kubectl.trim().into()));
    for (name, program) in programs {
        let mut install = machine.command("install", &["/dev/stdin", &format!("/usr/local/bin/{name}")]);
        output(install.stdin(std::fs::File::open(program)?))?;
    }
    Ok(())
}
