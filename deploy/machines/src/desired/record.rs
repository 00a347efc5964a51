//! Reads and writes the desired state and the servers' reports in the store.
//!
//! They aren't API objects. A server's settings give root on its machine, which no permission in
//! the API should.

use super::files::{self, Contents};
use super::settings::is_shared;
use super::state::{Report, Reporter, State};
use crate::given_flags::GivenFlags;
use crate::records::{self, REPORTS};
use anyhow::Context as _;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use support::Env;
use trireme_config::api::is_full;
use trireme_config::flags::Server;
use trireme_config::store::StoreClient;

pub(crate) const STATE: &str = "/registry/trireme/desired";
/// The earlier revisions are below this prefix. Each takes the key of the oldest one.
const REVISIONS: &str = "/registry/trireme/revisions/";
const KEPT_REVISIONS: u64 = 20;

/// An earlier revision.
#[derive(Serialize, Deserialize)]
pub(crate) struct Replaced {
    pub state: State,
    pub until: Timestamp,
}

/// A server's access to the desired state.
pub struct Record {
    pub(crate) store: StoreClient,
    pub(crate) admin: kube::Client,
}

/// The state, and the store's revision of its key.
pub(crate) struct Stored {
    pub state: State,
    version: i64,
}

impl Record {
    pub fn new(env: &Env, server: &Server, admin: kube::Client) -> anyhow::Result<Self> {
        let store = StoreClient::new(env, server)?;
        Ok(Self { store, admin })
    }

    /// Returns `None` until a server has stored the first revision.
    pub(crate) async fn read(&self) -> anyhow::Result<Option<Stored>> {
        let found = self.store.get(STATE, "the cluster's desired state").await?;
        Ok(found.map(|(state, version)| Stored { state, version }))
    }

    /// Reads the state. If there is none, the settings of `server` become its first revision.
    pub(crate) async fn read_or_create(&self, server: &Server) -> anyhow::Result<Stored> {
        loop {
            if let Some(stored) = self.read().await? {
                return Ok(stored);
            }
            let (settings, contents) = files::settings_of(server)?;
            let none = Stored {
                state: State::default(),
                version: 0,
            };
            self.replace(&none, &State::first(settings), &contents).await?;
        }
    }

    /// Writes the next revision, with the `contents` of its new files.
    /// Returns false if another one was written first.
    pub(crate) async fn replace(
        &self,
        former: &Stored,
        next: &State,
        contents: &Contents,
    ) -> anyhow::Result<bool> {
        let kept = [&next.fallback, &former.state.servers];
        contents.publish(&self.admin, &next.servers, &kept).await?;
        if former.version != 0 {
            let key = format!("{REVISIONS}{}", former.state.revision % KEPT_REVISIONS);
            let replaced = Replaced {
                state: former.state.clone(),
                until: Timestamp::now(),
            };
            match self.store.write(&key, &replaced).await {
                // The next revision may be the one that raises the quota.
                Err(error) if is_full(&error) => tracing::warn!(%error, "failed to keep the former settings"),
                written => written?,
            }
        }
        self.store.replace(STATE, former.version, next).await
    }

    /// Returns the earlier revisions, the oldest first. After a failed write, the present one is among them.
    pub(crate) async fn revisions(&self) -> anyhow::Result<Vec<Replaced>> {
        let mut all = Vec::new();
        self.store
            .visit(REVISIONS, &mut |_, value| all.push(serde_json::from_slice(value)))
            .await?;
        let all: Result<Vec<Replaced>, _> = all.into_iter().collect();
        let mut all = all.context("an earlier revision of the settings is damaged")?;
        all.sort_by_key(|replaced| replaced.state.revision);
        Ok(all)
    }

    /// Returns the servers of the cluster with their reports.
    pub(crate) async fn servers(&self) -> anyhow::Result<Vec<Reporter>> {
        let reports = self.store.below::<Report>(REPORTS).await?;
        let machines = records::current(&self.store).await?.into_iter();
        let servers = machines.filter(|machine| machine.api.is_some()).map(|machine| {
            // A report from before an upgrade or a rollback says nothing about the process that runs now.
            let report = reports.iter().map(|note| &note.content);
            let mut report =
                report.filter(|own| own.address == machine.address && own.release == machine.release);
            Reporter {
                report: report.next().cloned(),
                name: machine.name,
                address: machine.address,
                release: machine.release,
            }
        });
        Ok(servers.collect())
    }

    /// Writes a server's report, unless the store has it.
    pub(crate) async fn report(&self, report: &Report) -> anyhow::Result<()> {
        let key = format!("{REPORTS}{}", report.address);
        let present = self.store.read::<Report>(&key).await.ok().flatten();
        if present.is_some_and(|present| present.content == *report) {
            return Ok(());
        }
        self.store.write(&key, report).await
    }

    /// Gives all servers the values that `server` runs with, for the flags that were given to `init`.
    /// Returns the new revision, if there is one.
    pub async fn share(&self, server: &Server, given: &GivenFlags) -> anyhow::Result<Option<u64>> {
        let (own, contents) = files::settings_of(server)?;
        loop {
            let stored = self.read_or_create(server).await?;
            let mut wanted = stored.state.servers.clone();
            let is_given = |key: &String| given.contains(key) && is_shared(key);
            wanted.values.retain(|key, _| !is_given(key));
            wanted
                .values
                .extend(own.values.clone().into_iter().filter(|(key, _)| is_given(key)));
            if wanted == stored.state.servers {
                return Ok(None);
            }
            for (path, digest) in &own.files {
                wanted.files.entry(path.clone()).or_insert_with(|| digest.clone());
            }
            if wanted.values == own.values {
                wanted.files.retain(|path, _| own.files.contains_key(path));
            }
            let next = stored
                .state
                .next(wanted, &self.servers().await?, Timestamp::now().as_second());
            if self.replace(&stored, &next, &contents).await? {
                return Ok(Some(next.revision));
            }
        }
    }
}
