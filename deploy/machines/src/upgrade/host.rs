//! The turn of a local cluster's host, which restarts machines from outside.
//!
//! The profile's lock excludes only other commands. Servers also restart by themselves, for new settings and keys.
//!
//! If the store is too full to record the turn, the host goes ahead while no server has it.

use super::TURN_TIMEOUT;
use crate::access::Access;
use crate::overview::Overview;
use crate::turn::{Purpose, Turn};
use anyhow::{Context as _, ensure};
use futures::future::LocalBoxFuture;
use trireme_config::api;
use trireme_config::flags::Server;
use trireme_host::steps::until;

/// The holder has one name for all machines, so that a command takes over the turn of an interrupted one.
const HOLDER: &str = "the host";

pub(crate) type Work<'a> = LocalBoxFuture<'a, anyhow::Result<()>>;

/// What the host asks of its cluster.
pub(crate) trait Hosted {
    fn turn_for(&self, purpose: Purpose<'static>) -> Turn<'_>;
    fn can_spare<'a>(&'a self, address: &'a str) -> Work<'a>;
}

struct Local<'a> {
    access: &'a Access,
    server: Server,
}

impl Hosted for Local<'_> {
    fn turn_for(&self, purpose: Purpose<'static>) -> Turn<'_> {
        Turn::among_servers(&self.access.env, &self.server, purpose)
    }

    fn can_spare<'a>(&'a self, address: &'a str) -> Work<'a> {
        Box::pin(async move {
            let (overview, _) = Overview::for_control_plane(self.access).await;
            anyhow::Ok(overview.can_spare(address)?)
        })
    }
}

pub struct HostTurn<'a> {
    pub(crate) cluster: Box<dyn Hosted + 'a>,
    pub(crate) purpose: Purpose<'static>,
}

impl<'a> HostTurn<'a> {
    /// Unlike a restart, an upgrade doesn't wait for a rotation that has stalled.
    pub fn for_upgrade(access: &'a Access) -> anyhow::Result<Self> {
        // The host records no outcome, so it names no release.
        Self::new(access, Purpose::Upgrade(""))
    }

    pub fn for_restart(access: &'a Access) -> anyhow::Result<Self> {
        Self::new(access, Purpose::Restart)
    }

    fn new(access: &'a Access, purpose: Purpose<'static>) -> anyhow::Result<Self> {
        let server = access.server_from_here()?;
        let mut server = server.context("the first server has no configuration")?;
        HOLDER.clone_into(&mut server.name);
        Ok(Self {
            cluster: Box::new(Local { access, server }),
            purpose,
        })
    }

    /// Waits for the turn, and until the store and the API would stay available without the machine at `address`.
    /// A cluster that is too small to tolerate any failure isn't waited for.
    pub fn acquire<'b>(&'b self, address: &'b str) -> Work<'b> {
        Box::pin(async move {
            let mut turn = self.turn();
            until(TURN_TIMEOUT, async || {
                take(&mut turn, self.cluster.can_spare(address)).await
            })
            .await
        })
    }

    /// Runs `restart`, and then ends the turn.
    pub fn hold<'b>(&'b self, restart: Work<'b>) -> Work<'b> {
        Box::pin(async move { self.turn().hold(restart).await })
    }

    fn turn(&self) -> Turn<'_> {
        self.cluster.turn_for(self.purpose)
    }
}

/// Takes the turn, or finds it free in a store that is too full to record it. No server can take it then either,
/// and the restart may be the remedy.
async fn take(turn: &mut Turn<'_>, check: Work<'_>) -> anyhow::Result<()> {
    let acquired = turn.acquire(check).await;
    if !acquired.as_ref().is_err_and(api::is_full) {
        return acquired;
    }
    // Only the write needs space, and it comes after all checks. But it hasn't compared the record's version.
    let is_free = !turn.is_taken().await? || turn.is_held().await?;
    ensure!(is_free, "another machine has just taken the turn");
    eprintln!(
        "warning: the store is too full to record the turn; no server has it, so the restart goes ahead"
    );
    Ok(())
}
