//! Runs the steps once in a new namespace, and removes what they and the operator have created.

use super::accounts::{Accounts, LABEL, OPERATOR, STEPS};
use super::objects;
use super::process::Process;
use super::session::Session;
use crate::cli::Operator;
use crate::{check, namespaces, say};
use anyhow::{Context as _, anyhow, ensure};
use chaos_engine::operator::{ApiFault, Difference, Entry, Expectation, Failure, State, Trace};
use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use kube::api::{Api, ListParams};
use std::cell::{Cell, RefCell};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use trireme_host::requests;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A command may compile the operator first.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// A step has this long in addition to `--max-recovery`.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// An operator that has opened a watch has started once it has opened no other for this long.
const START_QUIET_PERIOD: Duration = Duration::from_millis(500);

pub struct Bench<'a> {
    options: &'a Operator,
    client: &'a kube::Client,
    accounts: &'a Accounts,
    session: &'a Session,
    process: &'a Process,
    /// The namespace of the current trial.
    namespace: RefCell<Option<String>>,
    /// The namespaces of earlier trials that may still exist.
    deleted: RefCell<Vec<String>>,
    /// The last trial may have left the operator broken.
    has_failed: Cell<bool>,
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
            namespace: RefCell::default(),
            deleted: RefCell::default(),
            has_failed: Cell::default(),
        }
    }

    pub fn now(&self) -> Duration {
        self.session.now()
    }

    /// Runs a trial without faults. Returns the state after each step, once that hasn't changed for `times`
    /// the time of `--settle`.
    pub async fn reference(&self, times: u32) -> anyhow::Result<(Vec<State>, Trace)> {
        let namespace = self.begin(&[]).await?;
        let mut states = Vec::new();
        for (number, command) in (1..).zip(&self.options.steps) {
            let ran = self.step(command, &namespace).await?;
            ran.map_err(|error| anyhow!("step {number} fails without any fault: {error}"))?;
            let mut state = self.state(&namespace).await?;
            let mut since = Instant::now();
            let began = Instant::now();
            while since.elapsed() < self.options.settle * times
                || (began.elapsed() < STEP_TIMEOUT && self.has_garbage().await?)
            {
                sleep(POLL_INTERVAL).await;
                let next = self.state(&namespace).await?;
                if next != state {
                    ensure!(
                        began.elapsed() < self.options.max_recovery + STEP_TIMEOUT,
                        "without any fault, the state after step {number} keeps changing; --ignore leaves a field out: {}",
                        Expectation::exactly(&state)
                            .differences(&next)
                            .first()
                            .map(ToString::to_string)
                            .unwrap_or_default()
                    );
                    (state, since) = (next, Instant::now());
                }
            }
            // The collector may have finished since the last look.
            states.push(self.state(&namespace).await?);
        }
        let trace = self.trace();
        self.clean_up().await?;
        Ok((states, trace))
    }

    /// Runs a trial until a step fails.
    pub async fn trial(
        &self,
        faults: &[ApiFault],
        expectations: &[Expectation],
    ) -> anyhow::Result<(Option<Failure>, Trace)> {
        let namespace = self.begin(faults).await?;
        let mut failure = None;
        for (index, (command, expectation)) in self.options.steps.iter().zip(expectations).enumerate() {
            let watches = self.session.director.borrow().open_watches();
            let error = self.step(command, &namespace).await?.err();
            let differences = match error {
                Some(_) => expectation.differences(&self.state(&namespace).await?),
                None => {
                    self.await_state(expectation, &namespace, watches, index + 1 == expectations.len())
                        .await?
                }
            };
            self.session
                .direct(|director, _| director.end_faults(Duration::MAX));
            if error.is_some() || !differences.is_empty() {
                let error = error.map(|error| format!("its command has failed ({error})"));
                failure = Some(Failure::new(faults, &self.trace(), error, differences));
                break;
            }
        }
        let trace = self.trace();
        self.has_failed.set(failure.is_some());
        self.clean_up().await?;
        Ok((failure, trace))
    }

    /// Waits until the faults have ended, the operator has its `watches` again, and the state stays the
    /// expected one. Returns the differences that are left after `--max-recovery`.
    async fn await_state(
        &self,
        expectation: &Expectation,
        namespace: &str,
        watches: usize,
        is_last: bool,
    ) -> anyhow::Result<Vec<Difference>> {
        let mut disturbed = Instant::now();
        let mut unsettled = Instant::now();
        let mut hits = 0;
        loop {
            let differences = expectation.differences(&self.state(namespace).await?);
            let (is_disturbing, is_back, has_doubt) = {
                let director = self.session.director.borrow();
                // A kill or a lost response takes no time, but the recovery begins anew after it.
                let earlier = std::mem::replace(&mut hits, director.trace().effective.len());
                (
                    director.is_disturbing() || hits > earlier,
                    director.open_watches() >= watches,
                    director.has_left_doubt(),
                )
            };
            if is_disturbing {
                disturbed = Instant::now();
            }
            // An operator may need fewer watches after a step. Then only the time shows that it is back.
            let is_back = is_back || disturbed.elapsed() >= self.options.max_recovery / 4;
            if is_disturbing || !is_back || !differences.is_empty() {
                unsettled = Instant::now();
            }
            // What goes wrong later still shows in the next step.
            // A repeated write comes only after a backoff.
            let hold = if is_last || has_doubt {
                self.options.settle * 2
            } else {
                self.options.settle / 2
            };
            let is_overdue = disturbed.elapsed() >= self.options.max_recovery && !differences.is_empty();
            if is_overdue || unsettled.elapsed() >= hold {
                return Ok(differences);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Creates the namespace and starts the operator. Returns the namespace.
    async fn begin(&self, faults: &[ApiFault]) -> anyhow::Result<String> {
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
        let is_first = self.trace().steps == 0;
        self.session.director.borrow_mut().begin_trial(faults);
        match self.process {
            Process::Command(_) => self
                .process
                .start(&self.accounts.kubeconfig(OPERATOR), &namespace)?,
            // The servers know only the watches that began during the session.
            Process::Pods { .. } if is_first || self.has_failed.get() => self.process.kill().await?,
            Process::Pods { .. } | Process::Elsewhere(_) => return Ok(namespace),
        }
        self.await_start().await?;
        Ok(namespace)
    }

    async fn await_start(&self) -> anyhow::Result<()> {
        let began = Instant::now();
        let mut since = Instant::now();
        let mut seen = (0, false);
        loop {
            sleep(POLL_INTERVAL).await;
            let trace = self.trace();
            let now = (
                trace
                    .entries
                    .iter()
                    .filter(|entry| entry.request.is_watch())
                    .count(),
                !trace.entries.is_empty(),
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

    /// Runs a step's command. The inner error is that of the command.
    async fn step(&self, command: &str, namespace: &str) -> anyhow::Result<Result<(), check::CommandError>> {
        let namespaces = Api::<Namespace>::all(self.client.clone());
        let one = ListParams::default().limit(1);
        let listed = requests::with_retries(|| namespaces.list_metadata(&one)).await?;
        let revision = listed
            .metadata
            .resource_version
            .and_then(|version| version.parse().ok());
        let revision = revision.context("the API server has sent no revision")?;
        self.session
            .direct(|director, now| director.begin_step(revision, now));
        while !self.session.is_idle() {
            sleep(POLL_INTERVAL / 10).await;
        }
        let mut shell = check::shell(command);
        shell
            .env("KUBECONFIG", self.accounts.kubeconfig(STEPS))
            .env("TRIREME_NAMESPACE", namespace);
        let ran = check::run(shell, self.options.max_recovery + STEP_TIMEOUT).await;
        self.session.director.borrow_mut().command_ended(self.now());
        Ok(ran)
    }

    fn trace(&self) -> Trace {
        self.session.director.borrow().trace().clone()
    }

    async fn has_garbage(&self) -> anyhow::Result<bool> {
        objects::has_garbage(self.client, &objects::written(&self.trace())).await
    }

    async fn state(&self, namespace: &str) -> anyhow::Result<State> {
        let written = objects::written(self.session.director.borrow().trace());
        Ok(State::new(
            &objects::read(self.client, &written).await?,
            namespace,
            &self.options.ignored,
        ))
    }

    /// Ends the current trial, if there is one. The next trial must not see its objects.
    async fn clean_up(&self) -> anyhow::Result<()> {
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
