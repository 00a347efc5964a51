//! Starts, kills and stops the operator: a command on this machine, or the pods of a ServiceAccount.

use crate::check::{self, Group};
use crate::cli::Operator;
use crate::cluster::{Inventory, KubeContext};
use crate::{say, workloads};
use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, ListParams, LogParams};
use rustix::process::Signal;
use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use trireme_host::output::explain;
use trireme_host::requests;

/// An operator that exits by itself is started again after this time, as a kubelet would do it.
const RESTART_DELAY: Duration = Duration::from_secs(1);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The log of each container in a pod is cut to its last lines.
const MAX_LOG_LINES: i64 = 10_000;

pub enum Process {
    Command(Command),
    Pods {
        cluster: Box<Inventory>,
        client: kube::Client,
        account: (String, String),
        log: PathBuf,
    },
    /// The reason why the operator is out of reach.
    Elsewhere(&'static str),
}

pub struct Command {
    script: String,
    log: PathBuf,
    /// The kubeconfig and the namespace of the current trial.
    trial: RefCell<Option<(PathBuf, String)>>,
    running: RefCell<Option<(Group, Instant)>>,
    /// How often it has exited by itself in this trial.
    exits: Cell<usize>,
    /// The first exit with an error that hasn't been asked for.
    crash: RefCell<Option<String>>,
}

impl Process {
    pub fn new(options: &Operator, context: &KubeContext, log: PathBuf) -> Self {
        let cluster = context.inventory.clone();
        match (&options.command, &options.service_account, cluster) {
            (Some(script), ..) => Self::Command(Command {
                script: script.clone(),
                log,
                trial: RefCell::default(),
                running: RefCell::default(),
                exits: Cell::default(),
                crash: RefCell::default(),
            }),
            (None, Some(account), Some(cluster)) => Self::Pods {
                cluster: Box::new(cluster),
                client: context.access.client.clone(),
                account: account.clone(),
                log,
            },
            (None, Some(_), None) => {
                Self::Elsewhere("only the owner of a local cluster with containers can kill its pods")
            }
            (None, None, _) => Self::Elsewhere("it needs --command or --service-account"),
        }
    }

    /// Says why the operator can't be killed, if so.
    pub fn why_unkillable(&self) -> Option<&'static str> {
        match self {
            Self::Elsewhere(reason) => Some(reason),
            _ => None,
        }
    }

    /// Starts a command for a new trial. Other operators run all the time.
    pub fn start(&self, kubeconfig: &Path, namespace: &str) -> anyhow::Result<()> {
        let Self::Command(command) = self else {
            return Ok(());
        };
        command.exits.set(0);
        command
            .trial
            .replace(Some((kubeconfig.to_owned(), namespace.to_owned())));
        command.spawn(&format!("starting the operator for namespace {namespace}"))
    }

    /// Stops a command in good order, so that it releases its Lease.
    pub async fn stop(&self) {
        if let Self::Command(command) = self
            && let Some((mut group, _)) = command.running.take()
        {
            group.signal(Signal::TERM);
            let _killed_when_dropped = timeout(STOP_TIMEOUT, group.ended()).await;
        }
    }

    /// Kills the operator, and has it started again.
    pub async fn kill(&self) -> anyhow::Result<()> {
        match self {
            Self::Command(command) => {
                let Some((mut group, _)) = command.running.take() else {
                    return Ok(());
                };
                group.signal(Signal::KILL);
                group.ended().await;
                command.spawn("the operator was killed; starting it again")
            }
            Self::Pods {
                cluster,
                client,
                account: (namespace, name),
                ..
            } => {
                self.save_logs().await;
                kill_pods(cluster, client, namespace, name).await
            }
            Self::Elsewhere(_) => Ok(()),
        }
    }

    /// Starts a command again that has exited by itself. Call this often.
    pub fn supervise(&self) -> anyhow::Result<()> {
        let Self::Command(command) = self else {
            return Ok(());
        };
        let status = match &mut *command.running.borrow_mut() {
            Some((group, started)) if started.elapsed() >= RESTART_DELAY => group.0.try_wait()?,
            _ => None,
        };
        let Some(status) = status else { return Ok(()) };
        let event = format!("the operator has exited ({status}); starting it again");
        say(&event);
        command.exits.set(command.exits.get() + 1);
        if !status.success() {
            let crash = format!("{status}{}", self.log_tail());
            command.crash.borrow_mut().get_or_insert(crash);
        }
        command.spawn(&event)
    }

    /// Describes the first crash of a command since the last call.
    pub fn take_crash(&self) -> Option<String> {
        match self {
            Self::Command(command) => command.crash.take(),
            _ => None,
        }
    }

    /// Appends the logs of the operator's pods to its log. Call this before they end.
    pub async fn save_logs(&self) {
        if let Self::Pods {
            client, account, log, ..
        } = self
            && let Err(error) = append_logs(client, account, log).await
        {
            say(&format!("failed to save the operator's log: {}", explain(&error)));
        }
    }

    pub fn keeps_exiting(&self) -> bool {
        matches!(self, Self::Command(command) if command.exits.get() >= 3)
    }

    /// Returns the end of a command's output, for an error message.
    pub fn log_tail(&self) -> String {
        let Self::Command(command) = self else {
            return String::new();
        };
        let text = std::fs::read_to_string(&command.log).unwrap_or_default();
        let last = text
            .lines()
            .rfind(|line| !line.trim().is_empty() && !line.starts_with(MARK));
        format!(
            "; {} ends with: {}",
            command.log.display(),
            trireme_host::output::printable(last.unwrap_or("nothing"))
        )
    }
}

/// Begins the test's own lines in the operator's log.
const MARK: &str = "--- trireme:";

impl Command {
    fn spawn(&self, event: &str) -> anyhow::Result<()> {
        let (kubeconfig, namespace) = self.trial.borrow().clone().context("no trial has begun")?;
        let mut log = File::options().create(true).append(true).open(&self.log)?;
        writeln!(log, "{MARK} {event}")?;
        let mut shell = check::shell(&self.script);
        shell
            .env("KUBECONFIG", kubeconfig)
            .env("TRIREME_NAMESPACE", namespace);
        let child = shell
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .context("failed to start sh")?;
        self.running.replace(Some((Group(child), Instant::now())));
        Ok(())
    }
}

async fn append_logs(
    client: &kube::Client,
    (namespace, name): &(String, String),
    log: &Path,
) -> anyhow::Result<()> {
    let pods = Api::<Pod>::namespaced(client.clone(), namespace);
    let mut file = File::options().create(true).append(true).open(log)?;
    for pod in requests::bounded(pods.list(&for_account(name))).await? {
        let name = pod.name_any();
        for container in pod
            .status
            .and_then(|status| status.container_statuses)
            .unwrap_or_default()
        {
            for previous in [true, false]
                .into_iter()
                .filter(|previous| !previous || container.restart_count > 0)
            {
                let parameters = LogParams {
                    container: Some(container.name.clone()),
                    previous,
                    tail_lines: Some(MAX_LOG_LINES),
                    ..LogParams::default()
                };
                let text = requests::bounded(pods.logs(&name, &parameters)).await;
                let text =
                    text.unwrap_or_else(|error| format!("{MARK} failed to read it: {}", explain(&error)));
                let which = if previous {
                    "previous container"
                } else {
                    "container"
                };
                writeln!(
                    file,
                    "{MARK} {which} {} of pod {name}\n{}",
                    container.name,
                    text.trim_end()
                )?;
            }
        }
    }
    Ok(())
}

fn for_account(name: &str) -> ListParams {
    ListParams::default().fields(&format!("spec.serviceAccountName={name}"))
}

/// A pod with a controller is replaced, because the restarts of a container would take longer each time.
async fn kill_pods(
    cluster: &Inventory,
    client: &kube::Client,
    namespace: &str,
    name: &str,
) -> anyhow::Result<()> {
    let listed =
        requests::bounded(Api::<Pod>::namespaced(client.clone(), namespace).list(&for_account(name))).await?;
    let mut running = Vec::new();
    for pod in &listed {
        running.extend(workloads::sandbox_of(cluster, pod)?.map(|(_, sandbox)| (pod, sandbox)));
    }
    ensure!(
        !running.is_empty(),
        "failed to kill the operator: no pod of {namespace}/{name} runs; if it runs elsewhere, give --user"
    );
    for (pod, sandbox) in running {
        // The pod must not act on the deletion's SIGTERM, and its container must not be restarted
        // before that deletion.
        sandbox.signal(Signal::STOP);
        let doomed = KillOnDrop(sandbox);
        if !pod.owner_references().is_empty() {
            workloads::delete(client, &doomed.0, DeleteParams::default().grace_period(0)).await?;
        }
    }
    Ok(())
}

/// Kills a pod when it is dropped, so that no error or interrupt leaves the pod suspended.
struct KillOnDrop(crate::pod_faults::Sandbox);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.0.signal(Signal::KILL);
    }
}
