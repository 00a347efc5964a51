//! A server's part in the topology: it counts new machines, and takes its steps of a move in turn.
//!
//! Each step can be repeated after a crash. The [`moving`] file tells the two kinds of removal apart: while it
//! exists, this server's member is removed for a move, and not because the server has left the cluster.

use super::census::{Census, Member};
use super::plan::{self, Step};
use super::{Record, StoreKind, stated};
use crate::desired::local::Local;
use crate::records;
use crate::restart::Restart;
use crate::turn::{Purpose, Turn, health};
use anyhow::{Context as _, bail, ensure};
use kvstore_server::MemberError;
use serde_json::Value;
use std::path::Path;
use std::time::Duration;
use support::Env;
use tokio::time::{sleep, timeout};
use trireme_config::api::{self, bounded};
use trireme_config::configuration;
use trireme_config::flags::{ExternalStore, Server, StoreState};
use trireme_config::machine::{Part, moving, write_config};
use trireme_config::members::{self, KnownMember};
use trireme_config::saved::read_server;
use trireme_host::files;
use trireme_host::output::explain;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
const MOVING_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A server keeps its turn for this long after it works again, so that clients find it before the next stops.
const STABLE_PERIOD: Duration = Duration::from_secs(5);
/// How long a new member keeps the turn while it receives the data. The move waits for it anyway.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(600);

struct Follower<'a> {
    env: &'a Env,
    server: &'a Server,
    turn: Turn<'a>,
    may_have_turn: bool,
    is_moving: bool,
}

/// Follows the topology, and returns once the server must restart with a member.
pub async fn follow(env: &Env, server: &Server) -> Restart {
    // Whoever starts a server with flags decides where its store is.
    if server.store_only || Local::for_process(&server.keys.pki, Part::Server, &server.file).is_none() {
        return std::future::pending().await;
    }
    let mut follower = Follower {
        env,
        server,
        turn: Turn::among_servers(env, server, Purpose::StoreMove),
        may_have_turn: true,
        is_moving: false,
    };
    follower.await_new_member().await;
    let mut last_reason = String::new();
    loop {
        match follower.reconcile().await {
            Ok(Some(restart)) => return restart,
            Ok(None) => {}
            Err(error) if follower.is_moving && explain(&error) != last_reason => {
                last_reason = explain(&error);
                tracing::warn!(error = last_reason, "failed to move the store; retrying");
            }
            Err(error) => tracing::debug!(error = explain(&error), "failed to follow the topology"),
        }
        follower.may_have_turn = follower.may_have_turn && follower.turn.release().await.is_err();
        sleep(if follower.is_moving {
            MOVING_POLL_INTERVAL
        } else {
            POLL_INTERVAL
        })
        .await;
    }
}

impl Follower<'_> {
    /// Keeps the turn in which this server has restarted until its member works.
    async fn await_new_member(&self) {
        let is_held = loop {
            match self.turn.is_held().await {
                Ok(is_held) => break is_held,
                Err(_) => sleep(MOVING_POLL_INTERVAL).await,
            }
        };
        if is_held && self.server.external.urls.is_empty() {
            let ready = async {
                while self.expects_member().await && health::is_ready(self.env, self.server).await.is_err() {
                    sleep(MOVING_POLL_INTERVAL).await;
                }
                sleep(STABLE_PERIOD).await;
            };
            let _still_receiving = self.turn.keep_alive(timeout(TRANSFER_TIMEOUT, ready)).await;
        }
    }

    /// It doesn't if this server was killed while its member left, or if the move has been reversed.
    async fn expects_member(&self) -> bool {
        let record = Record::read(self.env, self.server).await;
        let is_reversed = record.is_ok_and(|record| record.topology.store == StoreKind::External);
        !is_reversed && read_server(&self.server.keys.pki).is_ok_and(|saved| saved.external.urls.is_empty())
    }

    async fn reconcile(&mut self) -> anyhow::Result<Option<Restart>> {
        let (env, server) = (self.env, self.server);
        let record = Record::read(env, server).await?;
        let topology = record.topology;
        self.is_moving = topology.moving.is_some();
        if let Some(restart) = self.settle_own_step(topology.store).await? {
            return Ok(Some(restart));
        }
        let Some(order) = topology.moving else {
            return record.grow(env, server).await.map(|()| None);
        };
        let census = Census::on_server(env, server).await?;
        let grown = plan::grown(topology, census.working());
        if grown != topology {
            return record.replace(grown).await.map(|()| None);
        }
        let step = plan::next(topology.store, order, &census)?;
        let own = server.address.to_string();
        match &step {
            Step::Finish => {
                record.replace(plan::finished(topology)).await?;
                tracing::info!(to = %topology.store, "the store has moved");
                return Ok(None);
            }
            Step::Add(next) if next.address != own => return Ok(None),
            Step::Remove(next) if !next.is_dedicated() && next.address != own => return Ok(None),
            Step::Add(_) | Step::Remove(_) => {}
        }
        // The command may have reversed the move, or another server may have had a turn, since the census.
        let is_still_next = async {
            let census = Census::on_server(env, server).await?;
            let is_same = stated(&record.store).await? == Some(topology)
                && plan::next(topology.store, order, &census)? == step;
            ensure!(is_same, "the cluster has just changed");
            match &step {
                Step::Add(_) => check_other_api_servers(&census, &own),
                Step::Remove(member) if !member.is_dedicated() => {
                    check_own_api_server(env, server, &census).await
                }
                _ => Ok(()),
            }
        };
        self.may_have_turn = true;
        self.turn.acquire(is_still_next).await?;
        match &step {
            Step::Add(_) => self.take_member().await.map(Some),
            Step::Remove(member) if member.is_dedicated() => {
                self.retire(&record, member).await.map(|()| None)
            }
            Step::Remove(member) => self.give_up(member).await,
            Step::Finish => Ok(None),
        }
    }

    /// Completes a step of this server that was interrupted, or takes it back if the move has been reversed.
    async fn settle_own_step(&self, wanted: StoreKind) -> anyhow::Result<Option<Restart>> {
        let (env, server) = (self.env, self.server);
        let pki = &server.keys.pki;
        let is_marked = moving(pki).exists();
        // The file is read before the list, which therefore can't have the member that the file has lost.
        let has_member = read_server(pki)?.external.urls.is_empty();
        if !server.external.is_ours() || has_member && !is_marked {
            return Ok(None);
        }
        let store = server.store_members(env)?;
        let listed = store.list().await?;
        let Some(own) = listed
            .iter()
            .find(|member| member.peer_ur_ls.contains(&server.peer_url()))
        else {
            return Ok(None);
        };
        let has_started = !own.client_ur_ls.is_empty();
        match (has_member, wanted) {
            (true, StoreKind::Stacked) => {
                files::remove(&moving(pki))?;
                records::refresh(env, server).await?;
            }
            (false, StoreKind::Stacked) if !has_started => return self.take_member().await.map(Some),
            (false, StoreKind::External) if !has_started => store.remove(own.id).await?,
            _ => {}
        }
        Ok(None)
    }

    /// Adds a member at this server's address, and configures the server to run it.
    async fn take_member(&self) -> anyhow::Result<Restart> {
        let pki = &self.server.keys.pki;
        let saved = read_server(pki)?;
        ensure!(
            !saved.external.urls.is_empty(),
            "this server's former member hasn't stopped yet"
        );
        if self.server.external.urls.is_empty() {
            // This process has run the former member, and still has its database open. It keeps the turn.
            tracing::info!(
                "the store moves to the servers, so this one restarts to release its former member"
            );
            return Ok(Restart);
        }
        let next = Server {
            external: ExternalStore::default(),
            store_state: StoreState::Existing,
            ..saved
        };
        discard_former_member(self.env, &next)?;
        let listed = self
            .server
            .store_members(self.env)?
            .ensure(&next.peer_url())
            .await?;
        members::remember(pki, &listed.iter().map(KnownMember::from).collect::<Vec<_>>())?;
        write_config(pki, Part::Server, &next)?;
        tracing::info!("the store moves to the servers, so this one restarts with a member");
        Ok(Restart)
    }

    async fn give_up(&self, own: &Member) -> anyhow::Result<Option<Restart>> {
        let (env, server) = (self.env, self.server);
        tracing::info!("the store moves to its own machines, so this server's member leaves it");
        let store = server.store_members(env)?;
        // The saved list is where this server will look for the store.
        let listed: Vec<_> = store.list().await?.iter().map(KnownMember::from).collect();
        members::remember(&server.keys.pki, &listed)?;
        files::write(&moving(&server.keys.pki), b"", files::PUBLIC)?;
        // A machine whose record has a member would leave the cluster with it.
        records::refresh(env, server).await?;
        if !own.has_started {
            // Such a member wouldn't notice its removal. So the server restarts without it, and then removes
            // it. The marker stays, and says that its files may be deleted.
            configure_without_member(&server.keys.pki)?;
            return Ok(Some(Restart));
        }
        store.remove(own.id).await.map(|()| None)
    }

    async fn retire(&self, record: &Record, member: &Member) -> anyhow::Result<()> {
        tracing::info!(
            member = member.name,
            "the store moves to the servers, so a store machine leaves it"
        );
        self.server.store_members(self.env)?.remove(member.id).await?;
        records::remove(&record.store, &member.address).await
    }
}

/// Checks that this server's API server knows all members on store machines.
async fn check_own_api_server(env: &Env, server: &Server, census: &Census) -> anyhow::Result<()> {
    let client = api::for_server(env, server)?;
    let request = http::Request::get("/console/api/store").body(Vec::new())?;
    let health: Value = bounded(client.request(request)).await?;
    let members = health["members"].as_array().into_iter().flatten();
    let used = members.filter(|member| member["endpoint"].is_string());
    let used: Vec<_> = used.filter_map(|member| member["peer"].as_str()).collect();
    match census
        .dedicated()
        .find(|member| !used.contains(&&*member.address))
    {
        Some(member) => bail!("this server's API server doesn't use {} yet", member.name),
        None => Ok(()),
    }
}

/// Checks that the API stays available while the server at `own` restarts, unless it is the only one.
fn check_other_api_servers(census: &Census, own: &str) -> anyhow::Result<()> {
    let mut others = census
        .servers
        .iter()
        .filter(|server| server.address != own)
        .peekable();
    ensure!(
        others.peek().is_none() || others.any(|server| server.works),
        "no other API server is ready"
    );
    Ok(())
}

/// Deletes the files of the member that this server has given up. Any other store stays.
fn discard_former_member(env: &Env, server: &Server) -> anyhow::Result<()> {
    let marker = moving(&server.keys.pki);
    let data = server.data.display();
    if kvstore_server::holds_store(&server.data) && !marker.exists() {
        match kvstore_server::Member::new(configuration::member(server)?, env.clone()) {
            // Files that are half deleted no longer say whose they were.
            Err(MemberError::Removed) => files::write(&marker, b"", files::PUBLIC)?,
            Err(error) => {
                return Err(error).with_context(|| {
                    format!("failed to read the former store in {data}; move its files away")
                });
            }
            Ok(_) => bail!("{data} has a store that this server hasn't given up; move its files away"),
        }
    }
    if marker.exists() {
        kvstore_server::remove_store(&server.data)
            .with_context(|| format!("failed to remove the former store in {data}"))?;
    }
    files::remove(&marker)
}

/// Checks whether this server's member was removed for a move. If so, configures the server to start without
/// one. The member's files stay until the store returns, because this process still has the database open.
pub fn moved(server: &Server) -> anyhow::Result<bool> {
    let pki = &server.keys.pki;
    let marker = moving(pki);
    if !marker.exists() {
        return Ok(false);
    }
    if Local::for_process(pki, Part::Server, &server.file).is_some() {
        configure_without_member(pki)?;
    }
    files::remove(&marker)?;
    Ok(true)
}

fn configure_without_member(pki: &Path) -> anyhow::Result<()> {
    let dedicated = members::known(pki)?.into_iter().filter(KnownMember::is_dedicated);
    let external = ExternalStore {
        urls: dedicated.flat_map(|member| member.client_urls).collect(),
        ..ExternalStore::default()
    };
    let next = Server {
        external,
        ..read_server(pki)?
    };
    write_config(pki, Part::Server, &next)
}
