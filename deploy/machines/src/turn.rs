//! The turn: a lease on taking a machine down on purpose.
//!
//! - Servers and store machines share one record in the store, for upgrades and for every other [`Purpose`].
//! - Nodes have no access to the store; they share a ConfigMap for their upgrades.
//!   One node tries a release, and then all others follow at once.
//! - A server reports a failed release in both records. Servers never depend on what a node has written.
//! - A rotation takes many turns, between which the machines have different keys. So all else waits for its end.
//! - The host of a local cluster takes the turn too (`upgrade/host.rs`).
//! - Removals and `--force` take no turn, because they must work in a cluster that is stuck.

mod backend;
pub mod health;
mod record;
#[cfg(test)]
mod tests;

use anyhow::ensure;
use backend::{Backend, Servers};
use record::{Attempt, Record, TURN_SECONDS};
use std::time::Duration;
use support::Env;
use tokio::time::{Instant, sleep};
use trireme_config::flags::Server;
use trireme_host::output::explain;
use trireme_host::process::Identity;
use trireme_host::steps::until;

pub use backend::{Nodes, offer_to_nodes};
pub use record::{Outcome, Refusal};

/// What follows the name of a holder whose purpose is [`Purpose::StoreMove`].
pub const STORE_MOVE: &str = "(move of the store)";

const RENEW_INTERVAL: Duration = Duration::from_secs(30);
/// How long to retry ending a turn. If that fails, the turn expires by itself.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);
const LEASE_DURATION: Duration = Duration::from_secs(TURN_SECONDS.unsigned_abs());

/// Why a machine goes down.
#[derive(Debug, Clone, Copy)]
pub enum Purpose<'a> {
    /// It installs the release with this digest.
    Upgrade(&'a str),
    /// The machine at this address gets new keys. That machine and the command share the turn.
    Rotation(&'a str),
    Settings,
    Restart,
    /// It adds or removes a member of a store that moves.
    StoreMove,
}

/// One candidate's access to the turn.
pub struct Turn<'a> {
    backend: Box<dyn Backend + 'a>,
    now: Box<dyn Fn() -> i64 + Send + Sync + 'a>,
    purpose: Purpose<'a>,
    attempt: Attempt,
    is_node: bool,
    process: Option<Identity>,
    /// The last progress of a rotation, and when it was first seen.
    rotation: Option<(i64, Instant)>,
}

impl<'a> Turn<'a> {
    pub fn among_servers(env: &'a Env, server: &'a Server, purpose: Purpose<'a>) -> Self {
        Self::new(env, Box::new(Servers(env, server)), &server.name, purpose)
    }

    pub fn among_nodes(env: &'a Env, backend: Nodes<'a>, name: &str, purpose: Purpose<'a>) -> Self {
        Self {
            is_node: true,
            ..Self::new(env, Box::new(backend), name, purpose)
        }
    }

    fn new(env: &'a Env, backend: Box<dyn Backend + 'a>, name: &str, purpose: Purpose<'a>) -> Self {
        let (machine, release) = match purpose {
            Purpose::Upgrade(release) => (name.to_owned(), release),
            Purpose::Rotation(address) => (format!("{address} (rotation)"), ""),
            Purpose::Settings => (format!("{name} (settings)"), ""),
            Purpose::Restart => (format!("{name} (restart)"), ""),
            Purpose::StoreMove => (format!("{name} {STORE_MOVE}"), ""),
        };
        let release = release.to_owned();
        let is_shared = matches!(purpose, Purpose::Rotation(_));
        Self {
            backend,
            now: Box::new(|| env.clock.now().as_second()),
            purpose,
            attempt: Attempt { machine, release },
            is_node: false,
            process: Identity::from_pid(std::process::id().cast_signed()).filter(|_| !is_shared),
            rotation: None,
        }
    }

    /// Takes the turn if it is free and `check` finds that the cluster can do without the machine.
    ///
    /// # Errors
    /// Says what to wait for. It may be a [`Refusal`].
    pub async fn acquire(&mut self, check: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
        let Some((record, version)) = self.backend.read().await? else {
            return Ok(());
        };
        let Some(taken) = self.take(&record)? else {
            return Ok(());
        };
        // A rotation that has begun during this turn waits for its end.
        if !record.is_held_by(&self.attempt, (self.now)()) {
            self.yield_to_rotation().await?;
        }
        // The check lies between the read and the write, so it counts only if nobody had a turn meanwhile.
        check.await?;
        let is_written = self.backend.replace(&version, &taken).await?;
        ensure!(is_written, "another machine has just taken the turn");
        Ok(())
    }

    /// Renews the turn right before the machine goes down, because a slow holder may have lost it.
    pub async fn confirm(&self) -> anyhow::Result<()> {
        let confirming = self.update(|record| match self.take(record)? {
            Some(_) if !record.is_held_by(&self.attempt, (self.now)()) => Err(Refusal::Expired),
            renewed => Ok(renewed),
        });
        confirming.await.map(drop)
    }

    /// Takes the turn for a rollback, which waits for nothing but another holder.
    pub async fn reclaim(&self) -> anyhow::Result<()> {
        self.update(|record| self.take(record)).await.map(drop)
    }

    /// Extends the turn. Returns false if this candidate doesn't have it.
    pub async fn renew(&self) -> anyhow::Result<bool> {
        self.update(|record| {
            if record.is_held_by(&self.attempt, (self.now)()) {
                self.take(record)
            } else {
                Ok(None)
            }
        })
        .await
    }

    /// Keeps the turn from expiring during `work`, which needs a time limit of its own.
    pub async fn keep_alive<T>(&self, work: impl Future<Output = T>) -> T {
        let renewing = async {
            loop {
                sleep(RENEW_INTERVAL).await;
                if let Err(error) = self.renew().await {
                    tracing::debug!(error = explain(&error), "failed to renew the turn");
                }
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            never = renewing => never,
        }
    }

    /// Like [`Self::keep_alive`], and ends the turn afterwards, whatever has become of `work`.
    pub async fn hold<T>(&self, work: impl Future<Output = T>) -> T {
        let done = self.keep_alive(work).await;
        if let Err(error) = until(RELEASE_TIMEOUT, async || self.release().await).await {
            eprintln!("failed to end the turn: {}", explain(&error));
        }
        done
    }

    /// Ends the turn, if this candidate has it.
    pub async fn release(&self) -> anyhow::Result<()> {
        self.finish(Outcome::NotTried).await
    }

    /// Like [`Self::release`], and tells the other machines how an upgrade went.
    pub async fn finish(&self, outcome: Outcome) -> anyhow::Result<()> {
        let finishing = self.update(|record| {
            let finished = record.clone().finish(&self.attempt, outcome);
            Ok(self.rival(record).is_none().then_some(finished))
        });
        finishing.await.map(drop)
    }

    /// Whether any machine has the turn.
    pub async fn is_taken(&self) -> anyhow::Result<bool> {
        let found = self.backend.read().await?;
        Ok(found.is_some_and(|(record, _)| record.is_taken((self.now)())))
    }

    /// Returns who has the turn, and for what.
    pub async fn holder(&self) -> anyhow::Result<Option<String>> {
        let found = self.backend.read().await?;
        Ok(found.and_then(|(record, _)| record.holder((self.now)())))
    }

    /// Whether this candidate has the turn.
    pub async fn is_held(&self) -> anyhow::Result<bool> {
        let found = self.backend.read().await?;
        Ok(found.is_some_and(|(record, _)| record.is_held_by(&self.attempt, (self.now)())))
    }

    /// Whether the release is known to have worked on a machine.
    pub async fn is_proven(&self) -> bool {
        let found = self.backend.read().await.ok().flatten();
        found.is_some_and(|(record, _)| record.has_proven(&self.attempt))
    }

    fn take(&self, record: &Record) -> Result<Option<Record>, Refusal> {
        if let Some(rival) = self.rival(record) {
            return Err(Refusal::Taken(format!("process {} on this machine", rival.pid)));
        }
        let mut taken = record.take(&self.attempt, self.is_node, (self.now)())?;
        if let Some(taken) = &mut taken {
            taken.process = self.process;
        }
        Ok(taken)
    }

    /// Returns another running process that holds the turn under this candidate's name.
    fn rival(&self, record: &Record) -> Option<Identity> {
        let other = record.process.filter(|_| record.process != self.process)?;
        (record.is_held_by(&self.attempt, (self.now)()) && other.is_alive()).then_some(other)
    }

    async fn yield_to_rotation(&mut self) -> anyhow::Result<()> {
        let Some(revision) = self.backend.rotation().await? else {
            return Ok(());
        };
        self.rotation.take_if(|(seen, _)| *seen != revision);
        let (_, since) = self.rotation.get_or_insert((revision, Instant::now()));
        match self.purpose {
            Purpose::Rotation(_) => Ok(()),
            // An upgrade may be what a stalled rotation needs.
            Purpose::Upgrade(_) if since.elapsed() > LEASE_DURATION => Ok(()),
            _ => Err(Refusal::Rotating.into()),
        }
    }

    /// Writes the record that `change` returns, with compare-and-swap. Returns false if there is none.
    async fn update(
        &self,
        change: impl Fn(&Record) -> Result<Option<Record>, Refusal>,
    ) -> anyhow::Result<bool> {
        while let Some((record, version)) = self.backend.read().await?
            && let Some(next) = change(&record)?
        {
            if next == record || self.backend.replace(&version, &next).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
