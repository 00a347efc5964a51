//! A local cluster that shares no processes, mounts or state with the machine's other clusters.

use super::suites::Suite;
use anyhow::{Context as _, ensure};
use chaos_load::{ADDRESS, output};
use serde::Deserialize;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

const INSIDE: &str = "TRIREME_E2E_ISOLATED";
/// The shell stays as process 1, and reaps orphans. When it exits, the kernel ends all other processes.
const INIT: &str = r#"
    mkdir -p /var/lib/trireme /run/trireme /run/netns
    mount -t tmpfs none /run/trireme
    mount -t tmpfs none /run/netns
    trap : INT
    "$0" "$@"
    exit"#;

/// Executes this program again in new PID and mount namespaces, and returns there.
/// Storage tests enter the mounts of process 1, which must not be the machine's.
pub fn enter_namespaces() -> anyhow::Result<()> {
    if std::env::var_os(INSIDE).is_some() {
        return Ok(());
    }
    let error = Command::new("unshare")
        .args(["--pid", "--mount-proc", "--kill-child", "sh", "-ec", INIT])
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .env(INSIDE, "1")
        .exec();
    Err(error).context("failed to run unshare")
}

#[derive(Deserialize)]
struct Route {
    dst: String,
    dev: String,
}

/// Gives the tests' connections a source address outside of the nodes' subnet. A test of load balancers takes
/// one inside it for a node's, and concludes that the client's address was lost.
async fn connect_from_outside() -> anyhow::Result<()> {
    let ip = || tokio::process::Command::new("ip");
    let routes = output(ip().args(["-json", "route", "show", "scope", "link"])).await?;
    let routes: Vec<Route> = serde_json::from_str(&routes).context("failed to read the routes")?;
    for Route { dst, dev } in routes {
        output(ip().args(["route", "change", &dst, "dev", &dev, "src", ADDRESS])).await?;
    }
    Ok(())
}

/// Dropping it deletes the cluster.
pub struct Cluster {
    pub kubeconfig: PathBuf,
    binary: PathBuf,
    profile: String,
}

impl Cluster {
    pub async fn start(
        binary: &Path,
        directory: &Path,
        suite: Suite,
        mirrors: &[String],
    ) -> anyhow::Result<Self> {
        let state = directory.join("cluster");
        std::fs::create_dir(&state)?;
        output(
            tokio::process::Command::new("mount")
                .arg("--bind")
                .arg(&state)
                .arg("/var/lib/trireme"),
        )
        .await?;
        let cluster = Self {
            kubeconfig: directory.join("kubeconfig"),
            binary: binary.to_owned(),
            // Cgroups are named after the profile, and the whole machine shares them.
            profile: format!("e2e-{:08x}", rand::random::<u32>()),
        };
        let mut up = tokio::process::Command::from(cluster.trireme("up"));
        up.args(suite.cluster_flags()).kill_on_drop(true);
        up.args(mirrors.iter().map(|mirror| format!("--registry-mirror={mirror}")));
        ensure!(up.status().await?.success(), "failed to start the cluster");
        connect_from_outside().await?;
        Ok(cluster)
    }

    fn trireme(&self, verb: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.args([verb, "--profile", &self.profile]);
        // Under sudo, `trireme up` would also write to the user's own kubeconfig.
        command.env("KUBECONFIG", &self.kubeconfig).env_remove("SUDO_UID");
        command
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !self
            .trireme("delete")
            .status()
            .is_ok_and(|status| status.success())
        {
            eprintln!("failed to delete the cluster {}", self.profile);
        }
    }
}
