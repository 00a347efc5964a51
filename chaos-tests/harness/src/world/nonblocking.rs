//! Commands that return their errors and block no thread, for programs whose clients keep running meanwhile.

use super::World;
use crate::host::text;
use crate::nonblocking::output;
use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::path::Path;
use tokio::process::Command;

impl World {
    /// Starts nothing yet. Fails if the profile exists, so that no cluster of the user's is deleted in the end.
    pub async fn reserve(binary: &Path, profile: &str) -> anyhow::Result<Self> {
        let mut world = Self::new(binary, profile);
        world.is_owner = false;
        ensure!(
            world.try_status().await?["state"] == "absent",
            "the cluster `{profile}` exists; `trireme delete -p {profile}` removes it"
        );
        world.is_owner = true;
        Ok(world)
    }

    /// Examines the whole cluster, which costs too much while something is measured.
    pub async fn try_status(&self) -> anyhow::Result<Value> {
        // The exit code only says whether the cluster is healthy.
        let output = self.command("status -o json").output().await?;
        serde_json::from_slice(&output.stdout).with_context(|| text(&output.stderr))
    }

    /// Runs `trireme`, and lets the user see its progress.
    pub async fn run(&self, line: &str) -> anyhow::Result<()> {
        println!("+ trireme {line}");
        let status = self.command(line).status().await?;
        ensure!(status.success(), "`trireme {line}` failed: {status}");
        Ok(())
    }

    pub async fn try_trireme(&self, line: &str) -> anyhow::Result<String> {
        output(&mut self.command(line)).await
    }

    /// kubectl keeps the user's settings and cache, because its time is part of some figures.
    pub async fn try_kubectl(&self, line: &str) -> anyhow::Result<String> {
        let mut kubectl = Command::new("kubectl");
        kubectl.args(line.split_whitespace());
        output(kubectl.env("KUBECONFIG", self.kubeconfig())).await
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::from(self.trireme_command(&line.split_whitespace().collect::<Vec<_>>()));
        command.kill_on_drop(true);
        command
    }
}
