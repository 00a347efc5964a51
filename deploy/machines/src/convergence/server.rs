//! Keeps a server at the cluster's desired state.
//!
//! A server whose trial fails long after the change only keeps its former settings, and the cluster keeps the new
//! ones. If the rollback replaces a file that the operator has edited, that version is kept as `NAME.rejected`.

use super::coordinator::Coordinator;
use crate::desired::files::{self, Contents, digest};
use crate::desired::local::{Applied, Edit, Local, Memory};
use crate::desired::node_rollout::NodeRollout;
use crate::desired::record::{Record, Stored};
use crate::desired::settings::{self, Settings};
use crate::desired::state::{Failure, State};
use crate::regression::Candidate;
use crate::restart::Restart;
use crate::turn::{Purpose, Turn, health};
use crate::{address, named_files};
use jiff::Timestamp;
use std::time::Duration;
use support::Env;
use tokio::time::sleep;
use trireme_config::api;
use trireme_config::flags::Server;
use trireme_config::machine::Part;
use trireme_config::saved::server_of;
use trireme_host::output::explain;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A server must stay well for this long before its settings count as working.
/// Meanwhile, clients find it again, so the next server can stop.
const STABLE_PERIOD: Duration = Duration::from_secs(5);

struct Follower<'a> {
    env: &'a Env,
    server: &'a Server,
    local: Local,
    /// The settings and the files with which this process has started.
    running: (Settings, Contents),
    coordinator: Option<Coordinator<'a>>,
    /// It is dropped after an error, because the store's members or this server's certificates
    /// may have changed.
    record: Option<Record>,
    turn: Turn<'a>,
    /// Whether this server may still have the turn.
    has_turn: bool,
}

/// Follows the desired state, and returns once the server must restart.
pub async fn follow(env: &Env, server: &Server) -> Restart {
    let local =
        Local::for_process(&server.keys.pki, Part::Server, &server.file).filter(|_| !server.store_only);
    let (Some(local), Ok(running)) = (local, files::settings_of(server)) else {
        return std::future::pending().await;
    };
    let mut follower = Follower {
        env,
        server,
        local,
        running,
        coordinator: None,
        record: None,
        turn: Turn::among_servers(env, server, Purpose::Settings),
        has_turn: true,
    };
    if let Some(restart) = follower.await_readiness().await {
        return restart;
    }
    loop {
        match follower.reconcile().await {
            Ok(Some(restart)) => return restart,
            Ok(None) => {}
            Err(error) => tracing::debug!(error = explain(&error), "failed to follow the cluster's settings"),
        }
        sleep(env.random.jitter(POLL_INTERVAL, 0.2)).await;
    }
}

impl Follower<'_> {
    /// Waits until the server is ready, and ends its trial. Returns a restart if it has gone back.
    async fn await_readiness(&self) -> Option<Restart> {
        while self.local.is_on_trial() {
            let trial = async {
                let baseline = self.local.load()?.baseline;
                Candidate::Server(self.env, self.server)
                    .observe(baseline.as_ref(), STABLE_PERIOD)
                    .await
            };
            let error = self.turn.keep_alive(trial).await.err()?;
            if self.local.roll_back(&explain(&error)).unwrap_or(false) {
                return Some(Restart);
            }
            sleep(POLL_INTERVAL).await;
        }
        while async { api::ready(&api::for_server(self.env, self.server)?).await }
            .await
            .is_err()
        {
            sleep(POLL_INTERVAL / 4).await;
        }
        None
    }

    async fn reconcile(&mut self) -> anyhow::Result<Option<Restart>> {
        let env = self.env;
        let server = self.server;
        let mut memory = self.local.load()?;
        if let Some(trial) = memory.trial.take() {
            tracing::info!(
                revision = trial.tried.revision,
                "the server runs with the cluster's new settings"
            );
            self.local.accept(&mut memory, trial.tried)?;
        }
        let connect = || Record::new(env, server, api::for_server(env, server)?);
        let record = self.record.take().map_or_else(connect, Ok)?;
        let stored = record.read_or_create(server).await?;
        let state = &stored.state;
        let now = Timestamp::now().as_second();
        // The undo comes before the turn ends, so that no other server tries these settings.
        if let Some(mut next) = memory
            .failure
            .as_ref()
            .and_then(|failure| state.undo(failure, now))
        {
            if let Some((progress, _)) = NodeRollout::read(&record.store).await? {
                next.nodes = progress.following(state, now).way_back(next.revision);
            }
            record.replace(&stored, &next, &Contents::default()).await?;
            return Ok(None);
        }
        if self.has_turn {
            self.turn.release().await?;
            self.has_turn = false;
        }
        let has_failed = (memory.failure.as_ref()).is_some_and(|failure| failure.revision == state.revision);
        let mut waiting = None;
        match memory.applied.clone() {
            None => self.local.accept(&mut memory, applied(state))?,
            Some(former) if former == applied(state) || has_failed => {}
            Some(former) => match self.converge(&record, &stored, &former, &mut memory).await {
                Ok(None) => {}
                Ok(restart) => return Ok(restart),
                Err(error) => waiting = Some(explain(&error)),
            },
        }
        let (running, contents) = &self.running;
        let mut report = self.local.report(server.address, &memory)?;
        let taken = memory.applied.unwrap_or_default();
        report.drift = running.differences(&taken.settings);
        (report.waiting, report.running) = (waiting, Some(running.clone()));
        record.report(&report).await?;
        if *running != state.servers
            && let Some(next) = state.adopt(running, &record.servers().await?)
        {
            record.replace(&stored, &next, contents).await?;
        }
        let coordinator = match &mut self.coordinator {
            Some(coordinator) => coordinator,
            none => none.insert(Coordinator::new(env, server, &record).await?),
        };
        coordinator.advance(&record).await?;
        self.record = Some(record);
        Ok(None)
    }

    /// Takes a revision over. An error is a reason to wait.
    async fn converge(
        &mut self,
        record: &Record,
        stored: &Stored,
        former: &Applied,
        memory: &mut Memory,
    ) -> anyhow::Result<Option<Restart>> {
        let server = self.server;
        let wanted = applied(&stored.state);
        let has_files = !wanted.settings.files.is_empty();
        let contents = if has_files {
            Contents::fetch(&record.admin).await?
        } else {
            Contents::default()
        };
        let plan = match Plan::new(&self.local, &self.running.0, former, &wanted, &contents) {
            Ok(plan) => plan,
            Err(error) => {
                memory.failure = Some(Failure {
                    revision: wanted.revision,
                    machine: server.name.clone(),
                    reason: explain(&error),
                });
                return self.local.save(memory).map(|()| None);
            }
        };
        if !plan.restarts {
            plan.edits.iter().try_for_each(Edit::write)?;
            return self.local.accept(memory, wanted).map(|()| None);
        }
        self.has_turn = true;
        self.turn.acquire(health::can_restart(self.env, server)).await?;
        // Settings that worked before need no comparison.
        memory.baseline = match stored.state.undone {
            Some(_) if stored.state.servers == stored.state.fallback => None,
            _ => Candidate::Server(self.env, server).baseline().await?,
        };
        // The server that had the turn may just have undone this revision.
        let present = record.read().await?;
        anyhow::ensure!(
            present.is_some_and(|present| present.state == stored.state),
            "the settings have changed again"
        );
        self.turn.confirm().await?;
        if plan.server.shared_endpoints() != server.shared_endpoints() {
            address::certify(&plan.server, None)?;
        }
        // If this fails, so does the start, which then goes back.
        let _unwritable = named_files::make_output_directories(&plan.server);
        tracing::info!(
            revision = wanted.revision,
            "restarting with the cluster's new settings"
        );
        self.local
            .begin_trial(memory, wanted, &server.name, &plan.edits)?;
        Ok(Some(Restart))
    }
}

fn applied(state: &State) -> Applied {
    Applied {
        revision: state.revision,
        enforced: state.enforced,
        settings: state.servers.clone(),
    }
}

/// How a server gets from one revision to another.
pub(super) struct Plan {
    pub server: Server,
    pub edits: Vec<Edit>,
    /// Whether the process runs with something that changes.
    pub restarts: bool,
}

impl Plan {
    pub fn new(
        local: &Local,
        running: &Settings,
        former: &Applied,
        wanted: &Applied,
        contents: &Contents,
    ) -> anyhow::Result<Self> {
        let text = trireme_host::files::read(&local.config())?;
        let own = settings::from_text(Part::Server, &text)?;
        let is_enforced = former.enforced != wanted.enforced;
        let former = &former.settings;
        let wanted = &wanted.settings;
        let all = own
            .keys()
            .chain(running.values.keys())
            .chain(wanted.values.keys());
        let taken = settings::to_take(&former.values, &wanted.values, all.filter(|_| is_enforced));
        let new_text = settings::write_into(Part::Server, &text, &taken)?;
        let server = server_of(&new_text)?;
        server.api.check()?;
        let changes = settings::changes(&running.values, &settings::for_server(&server)?);
        let mut restarts = changes.iter().any(|change| taken.contains_key(&change.key));
        let mut edits = Vec::new();
        for (path, new) in &wanted.files {
            let old = former.files.get(path);
            if old == Some(new) && !is_enforced {
                continue;
            }
            let present = disk::read(path)?;
            let after = match present.as_deref().map(digest) {
                Some(present) if present == *new => None,
                // Only the cluster's own copy is replaced. Any other content stays, and is reported as drift.
                Some(present) if Some(&present) != old => continue,
                _ => Some(contents.require(path, new)?.to_vec()),
            };
            restarts |= running.files.get(path) != Some(new);
            // On the server where the user has edited the file, only the cluster has its former content.
            let before = old.and_then(|old| contents.get(old)).map(<[u8]>::to_vec);
            edits.push(Edit {
                path: path.clone(),
                before: present.filter(|_| after.is_some()).or(before),
                after,
            });
        }
        edits.push(Edit {
            path: local.config(),
            after: (new_text != text).then(|| new_text.into_bytes()),
            before: Some(text.into_bytes()),
        });
        Ok(Self {
            server,
            edits,
            restarts,
        })
    }
}

/// Gives a joining server the cluster's present settings and their files.
/// Returns `None` if the cluster has no desired state yet.
pub async fn settings_for(record: &Record, server: &Server) -> anyhow::Result<Option<Server>> {
    let Some(Stored { state, .. }) = record.read().await? else {
        return Ok(None);
    };
    let own = settings::for_server(server)?;
    let wanted = &state.servers;
    let taken = settings::to_take(&own, &wanted.values, std::iter::empty());
    let server = server_of(&settings::write_into(
        Part::Server,
        &yaml::to_string(server)?,
        &taken,
    )?)?;
    let contents = Contents::fetch(&record.admin).await?;
    for (path, new) in &wanted.files {
        match disk::read(path)? {
            Some(present) if digest(&present) == *new => {}
            // With other keys, the server couldn't read the cluster's Secrets.
            Some(_) if server.protection.encryption_provider_config.as_ref() == Some(path) => {
                let content = contents.require(path, new)?;
                trireme_host::files::set_aside(path)?;
                trireme_host::files::write(path, content, trireme_host::files::SECRET)?;
            }
            Some(_) => eprintln!(
                "{} exists on this machine with other content, which is kept",
                path.display()
            ),
            None => Edit {
                path: path.clone(),
                before: None,
                after: Some(contents.require(path, new)?.to_vec()),
            }
            .write()?,
        }
    }
    named_files::make_output_directories(&server)?;
    Local::new(&server.keys.pki, Part::Server).accept(&mut Memory::default(), applied(&state))?;
    Ok(Some(server))
}
