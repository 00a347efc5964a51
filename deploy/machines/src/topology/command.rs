//! `trireme store move` and `trireme store shrink`. They change the record, and the servers do the rest.

use super::census::Census;
use super::plan::{self, Step};
use super::{Record, StoreKind, UPDATE_TIMEOUT};
use crate::access::Access;
use crate::overview::Overview;
use crate::turn::{Purpose, STORE_MOVE, Turn};
use anyhow::{Context as _, bail, ensure};
use apiserver_server::store_health::majority;
use futures::future::LocalBoxFuture;
use std::time::Duration;
use trireme_config::flags::Server;
use trireme_host::steps::{Steps, until};

/// How long the command waits for one step, in which a large store may be transferred.
const STEP_TIMEOUT: Duration = Duration::from_secs(1800);

/// Connects to the cluster. It is called for each look at it, because the store's addresses change.
pub type Connect<'a> = &'a dyn Fn() -> anyhow::Result<Access>;

/// The cluster at one moment.
struct View {
    access: Access,
    server: Server,
    record: Record,
    census: Census,
}

impl View {
    async fn take(connect: Connect<'_>) -> anyhow::Result<Self> {
        let access = connect()?;
        let server = own_server(&access)?;
        let record = Record::read(&access.env, &server).await?;
        let (overview, _) = Overview::for_control_plane(&access).await;
        let census = Census::confirm(&access.env, &server, &overview).await?;
        Ok(Self {
            access,
            server,
            record,
            census,
        })
    }

    /// Returns the next step of the move to `to`, or `None` if that move is over.
    fn step(&self, to: StoreKind) -> anyhow::Result<Option<Step>> {
        let topology = self.record.topology;
        let order = topology.moving.filter(|_| topology.store == to);
        Ok(order
            .map(|order| plan::next(to, order, &self.census))
            .transpose()?)
    }

    /// Says why `step`, which nothing hinders, isn't done yet.
    async fn delay(&self, step: &Step) -> anyhow::Error {
        let turn = Turn::among_servers(&self.access.env, &self.server, Purpose::StoreMove);
        // The move's own turn comes and goes while a step fails, and says nothing.
        let holder = turn.holder().await.ok().flatten();
        match (holder.filter(|holder| !holder.ends_with(STORE_MOVE)), step) {
            (Some(holder), _) => anyhow::anyhow!("{holder} has the turn"),
            (_, Step::Add(server)) => anyhow::anyhow!("the log of {} may say why", server.name),
            (_, Step::Remove(member)) if !member.is_dedicated() => {
                anyhow::anyhow!("the log of {} may say why", member.name)
            }
            _ => anyhow::anyhow!("the servers' logs may say why"),
        }
    }
}

fn own_server(access: &Access) -> anyhow::Result<Server> {
    let server = access.server_from_here()?;
    server.context("run this command as root on a server, or with -p for a local cluster that has machines")
}

/// Tells the servers to move the store, unless it is there or on its way.
///
/// # Errors
/// Fails without a change if the destination has too few machines that work.
pub fn begin(connect: Connect<'_>, to: StoreKind) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let server = own_server(&connect()?)?;
        ensure!(
            server.external.is_ours(),
            "the cluster's store isn't Trireme's own, so it can't be moved; a restored backup has its store on the server"
        );
        let stating = until(UPDATE_TIMEOUT, async || {
            let view = View::take(connect).await?;
            match plan::begin(view.record.topology, to, &view.census) {
                Ok(next) => view.record.replace(next).await.map(Ok),
                Err(obstacle) => Ok(Err(obstacle)),
            }
        });
        stating.await?.context("the store isn't moved")
    })
}

/// Prints the steps of the move to `to` until it is over. Returns the store machines that it has retired.
///
/// # Errors
/// Fails if a step takes too long, or another command reverses the move.
pub fn watch(connect: Connect<'_>, to: StoreKind) -> LocalBoxFuture<'_, anyhow::Result<Vec<String>>> {
    Box::pin(async move {
        let steps = Steps::begin(&format!("moving the store to the topology {to}:"));
        let goes_on = "the servers go on with the move; repeat the command to follow it";
        let look = async || {
            let view = View::take(connect).await?;
            anyhow::Ok((view.step(to)?, view))
        };
        let (mut step, mut view) = until(STEP_TIMEOUT, &look).await.context(goes_on)?;
        let former: Vec<_> = view
            .census
            .dedicated()
            .map(|member| member.name.clone())
            .collect();
        while let Some(present) = step {
            let done = until(STEP_TIMEOUT, async || {
                let (next, view) = look().await?;
                if next.as_ref() == Some(&present) {
                    return Err(view.delay(&present).await);
                }
                Ok((next, view))
            });
            let title = match &present {
                Step::Add(server) => format!("adding a member on {}", server.name),
                Step::Remove(member) => format!("removing the member {}", member.name),
                Step::Finish => "recording the topology".to_owned(),
            };
            (step, view) = steps.step(&title, done).await.context(goes_on)?;
        }
        if view.record.topology.store != to {
            bail!("another command has reversed or ended the move");
        }
        let members: Vec<_> = view
            .census
            .members
            .iter()
            .map(|member| member.name.clone())
            .collect();
        let working = view.census.members.iter().filter(|member| member.works).count();
        steps.finish(&format!(
            "the store is {to}: {working} of {} members are healthy, and {} more may fail",
            members.len(),
            working.saturating_sub(majority(members.len()))
        ));
        Ok(former
            .into_iter()
            .filter(|name| !members.contains(name))
            .collect())
    })
}

/// Runs `trireme store shrink`.
pub fn shrink(connect: Connect<'_>) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        own_server(&connect()?)?;
        let (before, after) = until(UPDATE_TIMEOUT, async || {
            let View { record, census, .. } = View::take(connect).await?;
            let next = plan::shrunk(&census);
            record.replace(next).await.map(|()| (record.topology, next))
        })
        .await?;
        if before.moving.is_some() {
            println!("the move of the store has ended where it was");
        }
        if before.size == after.size {
            println!("the cluster's size stays {}", after.size);
        } else {
            println!(
                "the cluster's size is now {}, instead of {}",
                after.size, before.size
            );
        }
        Ok(())
    })
}

/// Lowers the size by a server that has been removed on purpose.
pub fn note_one_server_less(connect: Connect<'_>) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let access = connect()?;
        super::lower(&access.env, &own_server(&access)?, super::Role::Server).await
    })
}
