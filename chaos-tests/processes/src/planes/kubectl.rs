//! A user of stock `kubectl` who creates, reads and deletes objects, one command after the other.

use super::keys::Keys;
use super::{BALANCER, Shared};
use chaos_store::history::now;
use chaos_store::stage::RunState;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::timeout;

/// A command that takes longer than this is considered hung.
const TIMEOUT: Duration = Duration::from_secs(60);

/// One command.
#[derive(Debug, Clone)]
pub struct Call {
    pub words: String,
    pub called: Duration,
    pub returned: Duration,
    /// The error message, or `None` if the command succeeded.
    pub error: Option<String>,
}

/// Runs `kubectl`.
#[derive(Debug, Clone)]
pub struct Kubectl {
    kubeconfig: PathBuf,
    /// The directory for kubectl's cache.
    home: PathBuf,
    calls: Shared<Vec<Call>>,
}

impl Kubectl {
    pub fn new(keys: &Keys, home: &Path, calls: Shared<Vec<Call>>) -> Self {
        Self {
            kubeconfig: keys.kubeconfig(),
            home: home.to_owned(),
            calls,
        }
    }

    /// Runs commands until the faults are over.
    pub async fn work(self, run_state: RunState) {
        let mut number = 0;
        while run_state.working() {
            number += 1;
            let name = format!("kubectl-{number}");
            let value = format!("--from-literal=value={number}");
            if !self.call(&["create", "configmap", &name, &value]).await {
                // The object may or may not exist, so it isn't used any more.
                continue;
            }
            self.call(&["get", "configmap", &name, "-o", "jsonpath={.data.value}"])
                .await;
            self.call(&["delete", "configmap", &name, "--wait=false"]).await;
        }
    }

    async fn call(&self, words: &[&str]) -> bool {
        let called = now();
        let mut command = Command::new("kubectl");
        command
            .arg("--kubeconfig")
            .arg(&self.kubeconfig)
            .args(["--server", &format!("https://{BALANCER}")])
            .args(words)
            .env("HOME", &self.home)
            // Collecting garbage takes a third of the CPU time of its start.
            .env("GOGC", "off")
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let error = match timeout(TIMEOUT, command.output()).await {
            Ok(Ok(output)) if output.status.success() => None,
            Ok(Ok(output)) => Some(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
            Ok(Err(error)) => Some(format!("kubectl: {error}")),
            Err(_) => Some("it hangs".to_owned()),
        };
        let succeeded = error.is_none();
        let call = Call {
            words: words[..3].join(" "),
            called,
            returned: now(),
            error,
        };
        self.calls.lock().push(call);
        succeeded
    }
}
