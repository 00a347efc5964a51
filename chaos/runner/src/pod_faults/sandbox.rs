//! Finds the processes of pods in containerd's state directory. That also works while a node's runtime hangs.

use crate::cluster::Host;
use anyhow::Context as _;
use rustix::io::Errno;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};
use std::{fs, io};
use trireme_host::process::{self, Identity};

const BUNDLES: &str = "io.containerd.runtime.v2.task/k8s.io";
/// Checks run once a second, and probes more often.
const TRAFFIC_TIMEOUT: Duration = Duration::from_secs(1);
const TRAFFIC_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// In this time after a request's first packet, a program has usually taken its locks or read its data.
const HEAD_START: Duration = Duration::from_millis(15);

/// The sandbox of a pod. Its shims are the parents of all its containers.
#[derive(Debug, Clone, Eq, Serialize, Deserialize)]
pub struct Sandbox {
    /// `NAMESPACE/NAME` of the pod.
    pub name: String,
    pub uid: String,
    pause: Identity,
    shim: Identity,
    /// containerd starts another shim for a container if the pod's is slow to answer.
    #[serde(default)]
    further_shims: Vec<Identity>,
}

impl PartialEq for Sandbox {
    fn eq(&self, other: &Self) -> bool {
        self.pause == other.pause
    }
}

/// A container or a sandbox whose first process runs.
struct Task {
    bundle: PathBuf,
    init: Identity,
    shim: Identity,
}

impl Task {
    fn read(bundle: &Path) -> io::Result<Option<Self>> {
        let pid = fs::read_to_string(bundle.join("init.pid"))?;
        let init = Identity::from_pid(pid.trim().parse().map_err(io::Error::other)?);
        let processes = init.zip(init.and_then(Identity::parent));
        Ok(processes.map(|(init, shim)| Self {
            bundle: bundle.to_owned(),
            init,
            shim,
        }))
    }

    fn id(&self) -> &[u8] {
        self.bundle.file_name().unwrap_or_default().as_encoded_bytes()
    }

    fn shim_arguments(&self) -> io::Result<Vec<OsString>> {
        support::process::arguments(self.shim.pid.cast_unsigned())
    }

    /// False if the task has ended, and a process that no shim has started has its pid by now.
    fn runs_under_shim(&self) -> bool {
        let arguments = self.shim_arguments().unwrap_or_default();
        arguments
            .windows(2)
            .any(|pair| pair[0] == "-namespace" && pair[1] == "k8s.io")
    }

    fn annotation(&self, name: &str) -> io::Result<Option<String>> {
        #[derive(Deserialize)]
        struct Specification {
            annotations: BTreeMap<String, String>,
        }
        let specification = fs::read(self.bundle.join("config.json"))?;
        let Specification { mut annotations } = serde_json::from_slice(&specification)?;
        Ok(annotations.remove(name))
    }
}

impl Sandbox {
    /// Returns the sandboxes that run on a node. Fails if that is unknown.
    pub fn list(node: &Host) -> anyhow::Result<Vec<Self>> {
        let Some(state) = &node.runtime else {
            return Ok(Vec::new());
        };
        Self::list_in(&state.join(BUNDLES))
            .with_context(|| format!("failed to list the pods of {}", node.name))
    }

    fn list_in(bundles: &Path) -> anyhow::Result<Vec<Self>> {
        let failed = |bundle: &Path| format!("failed to read {}", bundle.display());
        let mut sandboxes = BTreeMap::new();
        let mut containers = Vec::new();
        for bundle in unless_gone(fs::read_dir(bundles))?.into_iter().flatten() {
            let bundle = bundle?.path();
            let task = unless_gone(Task::read(&bundle)).with_context(|| failed(&bundle))?;
            let Some(task) = task.flatten() else { continue };
            let sandbox = unless_gone(Self::from_task(&task)).with_context(|| failed(&bundle))?;
            match sandbox.flatten() {
                Some(sandbox) => drop(sandboxes.insert(task.id().to_vec(), sandbox)),
                None => containers.push(task),
            }
        }
        for task in containers {
            if sandboxes
                .values()
                .flat_map(Self::shims)
                .any(|shim| shim == task.shim)
            {
                continue;
            }
            let id = unless_gone(task.annotation("io.kubernetes.cri.sandbox-id"));
            let id = id.with_context(|| failed(&task.bundle))?.flatten();
            if let Some(sandbox) = id.and_then(|id| sandboxes.get_mut(id.as_bytes()))
                && task.runs_under_shim()
            {
                sandbox.further_shims.push(task.shim);
            }
        }
        Ok(sandboxes.into_values().collect())
    }

    fn from_task(task: &Task) -> io::Result<Option<Self>> {
        // A killed node leaves its files, and their pids may belong to others by now.
        // A shim has the id of its first task as an argument.
        if !task
            .shim_arguments()?
            .iter()
            .any(|argument| argument.as_encoded_bytes() == task.id())
        {
            return Ok(None);
        }
        // containerd 1.6 has no annotation for the UID. Only a sandbox has this one.
        let logs = task.annotation("io.kubernetes.cri.sandbox-log-directory")?;
        let pod = logs
            .as_deref()
            .and_then(|logs| logs.rsplit('/').next())
            .unwrap_or_default();
        let [namespace, name, uid] = pod.split('_').collect::<Vec<_>>()[..] else {
            // This sandbox belongs to no pod.
            return Ok(None);
        };
        Ok(Some(Self {
            name: format!("{namespace}/{name}"),
            uid: uid.to_owned(),
            pause: task.init,
            shim: task.shim,
            further_shims: Vec::new(),
        }))
    }

    fn shims(&self) -> impl Iterator<Item = Identity> {
        std::iter::once(self.shim).chain(self.further_shims.iter().copied())
    }

    pub fn exists(&self) -> bool {
        self.pause.is_alive()
    }

    /// The processes of the pod's containers.
    pub fn processes(&self) -> Vec<Identity> {
        Self::processes_of(&[self]).concat()
    }

    /// The first process of each container, and those that the runtime has executed in one.
    pub(super) fn containers(&self) -> Vec<Identity> {
        let mut processes = self.processes();
        processes.retain(|process| self.shims().any(|shim| process.parent() == Some(shim)));
        processes
    }

    /// Like [`Self::processes`] for several pods, at one moment.
    pub fn processes_of(sandboxes: &[&Self]) -> Vec<Vec<Identity>> {
        let shims: Vec<_> = sandboxes.iter().flat_map(|sandbox| sandbox.shims()).collect();
        let mut families = process::descendants(&shims).into_iter();
        let processes = |sandbox: &&Self| {
            let own = families.by_ref().take(sandbox.shims().count()).flatten();
            own.filter(|process| *process != sandbox.pause).collect()
        };
        sandboxes.iter().map(processes).collect()
    }

    /// Signals the processes of the pod's containers.
    /// They are stopped first, so that none forks or sees another end.
    pub fn signal(&self, signal: Signal) {
        let mut stopped = BTreeSet::new();
        loop {
            let new: Vec<_> = self
                .processes()
                .into_iter()
                .filter(|process| stopped.insert(*process))
                .collect();
            if new.is_empty() || signal == Signal::CONT {
                break;
            }
            new.iter().for_each(|process| process.signal(Signal::STOP));
        }
        stopped.iter().for_each(|process| process.signal(signal));
    }

    /// Stops the pod's processes shortly after its next packet, if one comes soon.
    pub(super) fn stop_mid_request(&self) {
        // Finding the processes takes longer than most requests.
        let processes = self.processes();
        let counters = || fs::read(format!("/proc/{}/net/dev", self.pause.pid)).ok();
        let (before, began) = (counters(), Instant::now());
        while counters() == before && began.elapsed() < TRAFFIC_TIMEOUT {
            sleep(TRAFFIC_POLL_INTERVAL);
        }
        sleep(HEAD_START);
        processes.iter().for_each(|process| process.signal(Signal::STOP));
    }

    /// The path of the pod's network namespace. It is `None` once the pod has ended, because its
    /// pid may be reused.
    pub(super) fn network(&self) -> Option<PathBuf> {
        self.exists().then(|| network_of(self.pause))
    }

    pub(super) fn has_own_network(&self) -> bool {
        let inode = |process| network_of(process).metadata().map(|namespace| namespace.ino());
        matches!((inode(self.pause), inode(self.shim)), (Ok(own), Ok(for_node)) if own != for_node)
    }
}

fn network_of(process: Identity) -> PathBuf {
    format!("/proc/{}/ns/net", process.pid).into()
}

/// Returns `None` if the file doesn't exist, or is in `/proc` and its process has ended.
fn unless_gone<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::SRCH)) => Ok(None),
        read => read.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::{Identity, Path, Sandbox, Signal, fs};
    use serde_json::{Value, json};
    use std::io::{BufRead as _, BufReader};
    use std::process::{Child, Command, Stdio};

    /// A process with a shim's arguments, and its child.
    struct Shim(Child, Identity);

    impl Shim {
        fn start(bundles: &Path, id: &str, annotations: &Value) -> Self {
            let mut command = Command::new("sh");
            command.args([
                "-c",
                "sleep 600 & echo $!; wait",
                "-namespace",
                "k8s.io",
                "-id",
                id,
            ]);
            let mut shim = command.stdout(Stdio::piped()).spawn().unwrap();
            let mut pid = String::new();
            BufReader::new(shim.stdout.take().unwrap())
                .read_line(&mut pid)
                .unwrap();
            let bundle = bundles.join(id);
            fs::create_dir(&bundle).unwrap();
            fs::write(bundle.join("init.pid"), &pid).unwrap();
            fs::write(
                bundle.join("config.json"),
                json!({"annotations": annotations}).to_string(),
            )
            .unwrap();
            Self(shim, Identity::from_pid(pid.trim().parse().unwrap()).unwrap())
        }
    }

    impl Drop for Shim {
        fn drop(&mut self) {
            self.1.signal(Signal::KILL);
            self.0.wait().unwrap();
        }
    }

    #[test]
    fn a_container_with_a_shim_of_its_own_belongs_to_its_pod() {
        let directory = tempfile::tempdir().unwrap();
        let start = |id, annotation: &str, value: &str| {
            let annotations = json!({format!("io.kubernetes.cri.{annotation}"): value});
            Shim::start(directory.path(), id, &annotations)
        };
        let _db = start("a", "sandbox-log-directory", "/var/log/pods/default_db_1");
        let _web = start("b", "sandbox-log-directory", "/var/log/pods/default_web_2");
        let container = start("c", "sandbox-id", "a");
        let _orphan = start("d", "sandbox-id", "gone");
        let sandboxes = Sandbox::list_in(directory.path()).unwrap();
        let processes = Sandbox::processes_of(&sandboxes.iter().collect::<Vec<_>>());
        assert_eq!(processes, [vec![container.1], Vec::new()]);
        assert_eq!(sandboxes[0].containers(), [container.1]);
    }

    #[test]
    fn a_saved_sandbox_without_further_shims_is_read() {
        let own = Identity::from_pid(std::process::id().cast_signed()).unwrap();
        let recorded = json!({"name": "default/db", "uid": "1", "pause": own, "shim": own});
        let sandbox: Sandbox = serde_json::from_value(recorded).unwrap();
        assert_eq!(sandbox.shims().collect::<Vec<_>>(), [own]);
    }

    #[test]
    fn only_a_missing_file_means_that_there_is_no_pod() {
        let directory = tempfile::tempdir().unwrap();
        let bundles = directory.path().join("bundles");
        let pid = bundles.join("a/init.pid");
        assert_eq!(Sandbox::list_in(&bundles).unwrap(), []);
        fs::create_dir_all(&pid).unwrap();
        assert!(Sandbox::list_in(&bundles).is_err());
        fs::remove_dir(&pid).unwrap();
        assert_eq!(Sandbox::list_in(&bundles).unwrap(), []);
        fs::write(&pid, "damaged").unwrap();
        assert!(Sandbox::list_in(&bundles).is_err());
        assert!(Sandbox::list_in(&pid).is_err());
        fs::write(&pid, i32::MAX.to_string()).unwrap();
        assert_eq!(Sandbox::list_in(&bundles).unwrap(), []);
    }
}
