//! Gives each trial a namespace and a started operator, runs its commands, and removes what it has created.

use super::accounts::{Accounts, LABEL, OPERATOR, STEPS};
use super::objects;
use super::process::Process;
use super::recorder::Recorder;
use super::session::Session;
use crate::cli::Operator;
use crate::{check, namespaces, say};
use anyhow::{Context as _, ensure};
use chaos_engine::operator::{ApiFault, Entry, State, Trace};
use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use kube::api::{Api, ListParams};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::{Instant, sleep};
use trireme_host::requests;

pub const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A command may compile the operator first.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// A step has this long in addition to `--max-recovery`.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// An operator that has opened a watch has started once it has opened no other for this long.
const START_QUIET_PERIOD: Duration = Duration::from_millis(500);

pub struct Bench<'a> {
    pub options: &'a Operator,
    client: &'a kube::Client,
    accounts: &'a Accounts,
    pub session: &'a Session,
    process: &'a Process,
    pub recorder: Recorder,
    /// Held while the invariants run.
    pub invariant_turn: tokio::sync::Mutex<()>,
    /// The last state, with the numbers of changes and requests that it has seen.
    state: RefCell<((u64, usize), Rc<State>)>,
    /// The namespace of the current trial.
    namespace: RefCell<Option<String>>,
    /// The namespaces of earlier trials that may still exist.
    deleted: RefCell<Vec<String>>,
    /// The last trial may have left the operator broken.
    pub has_failed: Cell<bool>,
    /// The longest time without a change after which a step without faults has still gone on.
    pub longest_pause: Cell<Duration>,
}

impl<'a> Bench<'a> {
    pub fn new(
        options: &'a Operator,
        client: &'a kube::Client,
        accounts: &'a Accounts,
        session: &'a Session,
        process: &'a Process,
    ) -> Self {
        Self {
            options,
            client,
            accounts,
            session,
            process,
            recorder: Recorder::new(client.clone()),
            invariant_turn: tokio::sync::Mutex::default(),
            state: RefCell::default(),
            namespace: RefCell::default(),
            deleted: RefCell::default(),
            has_failed: Cell::default(),
            longest_pause: Cell::default(),
        }
    }

    pub fn now(&self) -> Duration {
        self.session.now()
    }

    /// Creates the namespace and starts the operator.
    pub async fn begin(&self, faults: &[ApiFault]) -> anyhow::Result<()> {
        let namespace = namespaces::create(self.client, LABEL).await?;
        self.namespace.replace(Some(namespace.clone()));
        let accounts: Api<ServiceAccount> = Api::namespaced(self.client.clone(), &namespace);
        requests::wait_for(START_TIMEOUT, || async {
            Ok(requests::bounded(accounts.get_opt("default"))
                .await?
                .ok_or_else(|| "the namespace has no ServiceAccount".to_owned()))
        })
        .await?;
        self.accounts.select(&namespace)?;
        self.recorder.history().begin_trial(&namespace);
        let is_first = self.trace().steps == 0;
        self.session.director.borrow_mut().begin_trial(faults);
        match self.process {
            Process::Command(_) => self
                .process
                .start(&self.accounts.kubeconfig(OPERATOR), &namespace)?,
            // The servers know only the watches that began during the session.
            Process::Pods { .. } if is_first || self.has_failed.get() => self.process.kill().await?,
            Process::Pods { .. } | Process::Elsewhere(_) => return Ok(()),
        }
        self.await_start(0).await?;
        // An operator may exit until all that it needs is there.
        self.take_crash();
        Ok(())
    }

    /// Waits until the operator has started. The first `earlier` requests of the trial were before that.
    pub async fn await_start(&self, earlier: usize) -> anyhow::Result<()> {
        let began = Instant::now();
        let mut since = Instant::now();
        let mut seen = (0, false);
        loop {
            sleep(POLL_INTERVAL).await;
            let trace = self.trace();
            let sent = || {
                trace.entries[earlier..]
                    .iter()
                    .filter(|entry| entry.is_of_operator)
            };
            let now = (
                sent().filter(|entry| entry.request.is_watch()).count(),
                sent().next().is_some(),
            );
            if now != seen {
                (seen, since) = (now, Instant::now());
            }
            // An operator that polls opens no watch.
            match seen {
                (1.., _) if since.elapsed() >= START_QUIET_PERIOD => return Ok(()),
                (0, true) if since.elapsed() >= self.options.settle * 3 => return Ok(()),
                _ => ensure!(
                    began.elapsed() < START_TIMEOUT && !self.process.keeps_exiting(),
                    "the operator has sent no request{}",
                    self.process.log_tail()
                ),
            }
        }
    }

    /// Begins the next step, and runs its command. The inner error is that of the command.
    pub async fn step(&self, command: &str) -> anyhow::Result<Result<(), check::CommandError>> {
        self.recorder.follow(&self.trace()).await?;
        let namespaces = Api::<Namespace>::all(self.client.clone());
        let one = ListParams::default().limit(1);
        let listed = requests::with_retries(|| namespaces.list_metadata(&one)).await?;
        let revision = listed
            .metadata
            .resource_version
            .and_then(|version| version.parse().ok());
        let revision = revision.context("the API server has sent no revision")?;
        self.recorder.history().begin_step(revision);
        self.session
            .direct(|director, now| director.begin_step(revision, now));
        self.await_orders().await;
        Ok(check::run(self.shell(command), self.options.max_recovery + STEP_TIMEOUT).await)
    }

    /// Waits until all reactions of the director have been carried out.
    pub async fn await_orders(&self) {
        while !self.session.is_idle() {
            sleep(POLL_INTERVAL / 10).await;
        }
    }

    /// Returns a shell whose kubeconfig selects the trial's namespace.
    pub fn shell(&self, command: &str) -> Command {
        let mut shell = check::shell(command);
        shell.env("KUBECONFIG", self.accounts.kubeconfig(STEPS)).env(
            "TRIREME_NAMESPACE",
            self.namespace.borrow().as_deref().unwrap_or_default(),
        );
        shell
    }

    pub fn trace(&self) -> Trace {
        self.session.director.borrow().trace().clone()
    }

    pub async fn state(&self) -> anyhow::Result<Rc<State>> {
        let trace = self.trace();
        self.recorder.follow(&trace).await?;
        let history = self.recorder.history();
        let seen = (
            history.changes(),
            trace
                .entries
                .iter()
                .filter(|entry| entry.is_stored_write())
                .count(),
        );
        let mut last = self.state.borrow_mut();
        if last.0 != seen {
            *last = (
                seen,
                Rc::new(State::new(&history, &trace.written(), &self.options.ignored)),
            );
        }
        Ok(Rc::clone(&last.1))
    }

    /// Describes the operator's first crash since the last call.
    pub fn take_crash(&self) -> Option<String> {
        match (&self.options.command, &self.options.service_account) {
            (None, Some(account)) => self.recorder.history().take_crash(account),
            _ => self.process.take_crash(),
        }
    }

    /// Ends the current trial, if there is one. The next trial must not see its objects.
    pub async fn clean_up(&self) -> anyhow::Result<()> {
        self.process.stop().await;
        let Some(namespace) = self.namespace.borrow().clone() else {
            return Ok(());
        };
        namespaces::delete(self.client, &namespace).await?;
        self.deleted.borrow_mut().push(namespace.clone());
        let gone = requests::wait_for(START_TIMEOUT, || async {
            let written = objects::written(self.session.director.borrow().trace());
            let found = objects::remove(self.client, &written, &namespace).await?;
            Ok(found
                .own
                .first()
                .map_or(Ok(found.others), |path| Err(format!("{path} is left"))))
        });
        let kept = gone.await.context("failed to delete the objects of a trial")?;
        for path in kept {
            say(&format!(
                "         kept, because nothing links it to the trial: {path}"
            ));
        }
        self.namespace.take();
        // A namespace takes 5 s to go. That is worth waiting for only if the operator would see it.
        let trace = self.trace();
        let is_of_namespaces = |entry: &Entry| entry.is_of_operator && entry.request.resource == "namespaces";
        if trace.watched.contains("namespaces") || trace.entries.iter().any(is_of_namespaces) {
            self.await_deletions().await?;
        }
        Ok(())
    }

    /// Ends the current trial, and waits until nothing of any trial is left.
    pub async fn finish(&self) -> anyhow::Result<()> {
        self.process.save_logs().await;
        self.clean_up().await?;
        self.await_deletions().await
    }

    async fn await_deletions(&self) -> anyhow::Result<()> {
        let namespaces: Api<Namespace> = Api::all(self.client.clone());
        for namespace in self.deleted.take() {
            let gone = requests::wait_for(START_TIMEOUT, || async {
                let left = requests::bounded(namespaces.get_opt(&namespace)).await?;
                Ok(left.map_or(Ok(()), |_| {
                    Err(format!("`trireme why namespace/{namespace}` says what is left"))
                }))
            });
            gone.await
                .with_context(|| format!("failed to delete namespace {namespace}"))?;
        }
        Ok(())
    }
}
