//! Runs the commands of `trireme` for the measured cluster.

use super::options::Options;
use crate::shell;
use anyhow::Context as _;
use serde_json::Value;
use std::path::PathBuf;
use std::process::Command;

pub struct Cluster<'a> {
    options: &'a Options,
    pub kubeconfig: PathBuf,
}

impl<'a> Cluster<'a> {
    pub fn new(options: &'a Options) -> Self {
        let kubeconfig = std::env::temp_dir().join(format!("trireme-scale-{}", std::process::id()));
        Self { options, kubeconfig }
    }

    pub fn create(&self) -> anyhow::Result<()> {
        self.run(&["up", "--topology", self.options.servers.topology()])?;
        if self.options.losses {
            self.set_eviction_rate()?;
        }
        Ok(())
    }

    /// At upstream's rate of 0.1 nodes a second, the pods of a zone of 333 nodes are replaced within an hour.
    fn set_eviction_rate(&self) -> anyhow::Result<()> {
        let edit = format!(
            "s/^\\(node-eviction-rate:\\).*/\\1 {}/",
            self.options.eviction_rate
        );
        for number in 1..=self.options.servers.count() {
            let server = format!("server-{number}");
            self.run(&[
                "ssh",
                &server,
                "--",
                "sed",
                "-i",
                &edit,
                "/etc/trireme/server.yaml",
            ])?;
        }
        self.run(&["stop"])?;
        self.run(&["up"])
    }

    pub fn delete(&self) -> anyhow::Result<()> {
        shell::output(&mut self.trireme(&["delete"])).map(drop)
    }

    /// Returns how the names of a zone's nodes begin.
    pub fn zone(&self, number: u32) -> String {
        format!("{}-sim-{number}-", self.options.profile)
    }

    /// Examines the whole cluster, which costs too much while something is measured.
    pub fn status(&self) -> anyhow::Result<Value> {
        // The exit code only says whether the cluster is healthy.
        let output = self.trireme(&["status", "-o", "json"]).output()?;
        serde_json::from_slice(&output.stdout)
            .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())
    }

    pub fn run(&self, arguments: &[&str]) -> anyhow::Result<()> {
        shell::run(&mut self.trireme(arguments))
    }

    fn trireme(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.options.binary);
        command
            .args(arguments)
            .env("TRIREME_PROFILE", &self.options.profile)
            .env("KUBECONFIG", &self.kubeconfig);
        command
    }
}
