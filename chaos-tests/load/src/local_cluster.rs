//! A cluster of `trireme up`, with any build of the program.

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use std::path::{Path, PathBuf};
use test_harness::nonblocking::output;
use tokio::process::Command;

/// Dropping it deletes the cluster.
pub struct LocalCluster {
    pub profile: String,
    pub kubeconfig: PathBuf,
    binary: PathBuf,
    is_owned: bool,
}

#[derive(Deserialize)]
pub(crate) struct Status {
    state: String,
    #[serde(default)]
    pub components: Vec<Component>,
}

#[derive(Deserialize)]
pub(crate) struct Component {
    pub name: String,
    pub pid: Option<u32>,
    pub address: Option<String>,
}

impl LocalCluster {
    /// Starts nothing yet. Fails if the profile exists, so that no cluster of the user's is deleted in the end.
    pub async fn new(binary: &Path, profile: String, directory: &Path) -> anyhow::Result<Self> {
        let mut cluster = Self {
            profile,
            kubeconfig: directory.join("kubeconfig"),
            binary: binary.to_owned(),
            is_owned: false,
        };
        ensure!(
            cluster.status().await?.state == "absent",
            "the cluster `{0}` exists; `trireme delete -p {0}` removes it",
            cluster.profile
        );
        cluster.is_owned = true;
        Ok(cluster)
    }

    /// Examines the whole cluster, which costs too much while something is measured.
    pub(crate) async fn status(&self) -> anyhow::Result<Status> {
        // The exit code only says whether the cluster is healthy.
        let output = self.command(&self.binary, "status -o json").output().await?;
        serde_json::from_slice(&output.stdout)
            .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())
    }

    /// Runs `trireme`, and lets the user see its progress.
    pub async fn run(&self, line: &str) -> anyhow::Result<()> {
        println!("+ trireme {line}");
        let status = self.command(&self.binary, line).status().await?;
        ensure!(status.success(), "`trireme {line}` failed: {status}");
        Ok(())
    }

    pub(crate) async fn trireme(&self, line: &str) -> anyhow::Result<String> {
        output(&mut self.command(&self.binary, line)).await
    }

    pub(crate) async fn kubectl(&self, line: &str) -> anyhow::Result<String> {
        output(&mut self.command(Path::new("kubectl"), line)).await
    }

    pub(crate) fn delete(&mut self) -> anyhow::Result<()> {
        if std::mem::take(&mut self.is_owned) {
            let delete = self.command(&self.binary, &format!("delete -p {}", self.profile));
            let status = delete.into_std().stdout(std::io::stderr()).status()?;
            ensure!(status.success(), "failed to delete the cluster {}", self.profile);
        }
        Ok(())
    }

    fn command(&self, program: &Path, line: &str) -> Command {
        let mut command = Command::new(program);
        command.args(line.split_whitespace()).kill_on_drop(true);
        command.env("TRIREME_PROFILE", &self.profile);
        // Under sudo, `trireme up` would also write to the user's own kubeconfig.
        command.env("KUBECONFIG", &self.kubeconfig).env_remove("SUDO_UID");
        command
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        if let Err(error) = self.delete() {
            eprintln!("{error:#}");
        }
    }
}
