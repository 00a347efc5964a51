//! Stops and starts the static pods of kubeadm's control plane, by moving their manifests.
//! No other manifest is touched.

use super::kubeadm::{API_SERVER, CONTROLLERS, Component, ETCD, SCHEDULER};
use anyhow::{Context as _, ensure};
use rustix::io::Errno;
use std::path::{Path, PathBuf};
use std::time::Duration;
use trireme_host::files::rename;
use trireme_host::{process, steps};

/// The components that write to etcd. They stop before it does, because kube-apiserver hangs without it.
pub const WRITERS: [&str; 3] = [CONTROLLERS, SCHEDULER, API_SERVER];
pub const ALL: [&str; 4] = [ETCD, CONTROLLERS, SCHEDULER, API_SERVER];
/// How long a kubelet may take to start or stop a pod. kubeadm waits as long.
pub const STATIC_POD_TIMEOUT: Duration = Duration::from_secs(240);

/// Flags by which a component differs from another process of the same program.
const IDENTIFYING: [&str; 3] = ["data-dir", "etcd-servers", "kubeconfig"];

/// The control plane in kubeadm's directory.
pub struct StaticPods<'a>(pub &'a Path);

impl StaticPods<'_> {
    fn active(&self, name: &str) -> PathBuf {
        self.0.join("manifests").join(format!("{name}.yaml"))
    }

    /// Returns where the manifest of a stopped pod is.
    pub fn aside(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}.yaml"))
    }

    /// Whether the kubelet is told to run the pod.
    pub fn is_active(&self, name: &str) -> bool {
        self.active(name).exists()
    }

    /// Returns etcd's manifest, or `None` if etcd is external.
    pub fn etcd(&self) -> anyhow::Result<Option<Component>> {
        let is_stacked = self.is_active(ETCD) || self.aside(ETCD).exists();
        is_stacked.then(|| Component::read(self.0, ETCD)).transpose()
    }

    /// Fails if stopping a pod would overwrite a file.
    pub fn check(&self) -> anyhow::Result<()> {
        for name in ALL {
            let aside = self.aside(name);
            ensure!(
                !(self.is_active(name) && aside.exists()),
                "{} is in the way of the manifest that is moved there; rename it",
                aside.display()
            );
        }
        Ok(())
    }

    /// Moves the manifests aside, and waits until their processes have ended.
    pub async fn stop(&self, names: &[&'static str]) -> anyhow::Result<()> {
        self.check()?;
        for name in names.iter().filter(|name| self.is_active(name)) {
            rename(&self.active(name), &self.aside(name))?;
        }
        for name in names.iter().filter(|name| self.aside(name).exists()) {
            let component = Component::read(self.0, name)?;
            let ended = async || {
                ensure!(
                    !runs(&component)?,
                    "{name} still runs; a kubelet usually ends it within 30 s"
                );
                Ok(())
            };
            steps::until(STATIC_POD_TIMEOUT, ended).await?;
        }
        Ok(())
    }

    /// Stops the whole control plane.
    pub async fn stop_all(&self) -> anyhow::Result<()> {
        self.stop(&WRITERS).await?;
        self.stop(&[ETCD]).await
    }

    /// Moves the manifests back. Doesn't wait for the pods.
    pub fn start(&self, names: &[&str]) -> anyhow::Result<()> {
        let mut stopped = names
            .iter()
            .filter(|name| !self.is_active(name) && self.aside(name).exists());
        stopped.try_for_each(|name| rename(&self.aside(name), &self.active(name)))
    }
}

/// Whether a process in this machine's network is the component.
fn runs(component: &Component) -> anyhow::Result<bool> {
    let network = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/net"));
    let own = network("self").context("failed to read /proc")?;
    let is_component = |pid: i32| {
        let words = support::process::arguments(pid.cast_unsigned())?;
        let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
        let program = words.first().and_then(|path| path.rsplit('/').next());
        let flags = component.flags.iter();
        let mut identifying = flags.filter(|(name, _)| IDENTIFYING.contains(&name.as_str()));
        Ok(program == Some(component.name)
            && identifying.all(|(_, value)| words.iter().any(|word| word.contains(value)))
            && network(&pid.to_string())? == own)
    };
    for pid in process::pids() {
        match is_component(pid) {
            Ok(false) => {}
            Err(error) if has_ended(&error) => {}
            found => return found.with_context(|| format!("failed to read /proc/{pid}")),
        }
    }
    Ok(false)
}

fn has_ended(error: &std::io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOENT | Errno::SRCH))
}
