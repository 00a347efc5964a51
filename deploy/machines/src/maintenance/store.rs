//! Keeps the list of store members up to date, both in a local file and in the ConfigMap that
//! joining machines read.
//!
//! This module also migrates the store to dedicated machines. Once there are as many dedicated members as
//! members on servers, the members on servers leave one at a time. A server's member leaves only after that
//! server's API server has learned the dedicated members' addresses. The [`moving`] file records that the
//! member was removed for the migration, and not because the server was removed from the cluster.

use crate::turn::{Purpose, Refusal, Turn};
use crate::{overview, permissions};
use anyhow::ensure;
use proto::etcdserverpb::Member;
use serde_json::Value;
use std::time::Duration;
use support::Env;
use tokio::time::sleep;
use trireme_config::api::bounded;
use trireme_config::flags::{ExternalStore, Server};
use trireme_config::machine::{Part, config, moving};
use trireme_config::members::{self, KnownMember, Members};
use trireme_host::files;

/// Interval between updates.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The interval before the first success, and while the store migrates.
const FAST_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Updates the member list periodically, until dropped.
/// Without `client`, the list is saved but not published.
pub async fn follow(env: &Env, server: &Server, client: Option<&kube::Client>) {
    if !server.external.is_ours() {
        return std::future::pending().await;
    }
    let mut pause = FAST_POLL_INTERVAL;
    let turn = Turn::among_servers(env, server, Purpose::StoreMove);
    let mut may_have_turn = true;
    let mut has_warned = false;
    loop {
        match once(env, server, client, &mut may_have_turn).await {
            Ok(next) => pause = next,
            Err(error) if !has_warned && error.downcast_ref::<Refusal>() == Some(&Refusal::Rotating) => {
                has_warned = true;
                tracing::warn!(%error, "failed to move the store to its dedicated machines");
            }
            Err(error) => tracing::debug!(error = format!("{error:#}"), "failed to list the store's members"),
        }
        may_have_turn = may_have_turn && turn.release().await.is_err();
        sleep(pause).await;
    }
}

/// Updates the list once. Returns the time until the next update.
async fn once(
    env: &Env,
    server: &Server,
    client: Option<&kube::Client>,
    may_have_turn: &mut bool,
) -> anyhow::Result<Duration> {
    let pki = &server.keys.pki;
    let store = server.store_members(env)?;
    let members = store.list().await?;
    let known: Vec<KnownMember> = members.iter().map(KnownMember::from).collect();
    server.remember_members(&known)?;
    let Some(client) = client else {
        return Ok(POLL_INTERVAL);
    };
    permissions::publish_store(env, server, client, &clients(&known)).await?;
    if let Some(own) = leaves_next(server, &members)
        && api_server_uses(client, &known).await?
    {
        *may_have_turn = true;
        let mut turn = Turn::among_servers(env, server, Purpose::StoreMove);
        turn.acquire(check_members(&store)).await?;
        tracing::info!(
            "the store now has members on dedicated machines, so this server's member leaves the store"
        );
        files::write(&moving(pki), b"", files::PUBLIC)?;
        store.remove(own).await?;
    }
    Ok(if is_migrating(&members) {
        FAST_POLL_INTERVAL
    } else {
        POLL_INTERVAL
    })
}

/// Whether servers still have members, although there are at least as many dedicated ones.
fn is_migrating(members: &[Member]) -> bool {
    let is_dedicated = |member: &&Member| KnownMember::from(*member).is_dedicated();
    let dedicated = members.iter().filter(is_dedicated).count();
    (1..=dedicated).contains(&(members.len() - dedicated))
}

/// Returns the members' client addresses, skipping members that have never started.
fn clients(known: &[KnownMember]) -> Vec<String> {
    known.iter().filter_map(KnownMember::endpoint).collect()
}

/// Returns the id of this server's member if it is the next to leave during a migration to
/// dedicated store machines.
fn leaves_next(server: &Server, members: &[Member]) -> Option<u64> {
    let (dedicated, for_servers): (Vec<&Member>, Vec<&Member>) = members
        .iter()
        .partition(|member| KnownMember::from(*member).is_dedicated());
    let voters = dedicated.iter().filter(|member| !member.is_learner).count();
    let last = for_servers.iter().max_by(|a, b| a.name.cmp(&b.name))?;
    let is_own = last.peer_ur_ls.contains(&server.peer_url());
    (voters > 0 && voters >= for_servers.len() && is_own && server.external.urls.is_empty())
        .then_some(last.id)
}

async fn check_members(store: &Members) -> anyhow::Result<()> {
    let members = overview::store(store, Vec::new()).await;
    ensure!(
        members.iter().all(|member| member.healthy),
        "a member isn't healthy"
    );
    Ok(())
}

/// Whether the API server's store endpoints include all dedicated members.
async fn api_server_uses(client: &kube::Client, known: &[KnownMember]) -> anyhow::Result<bool> {
    let request = http::Request::get("/console/api/store").body(Vec::new())?;
    let used: Value = bounded(client.request(request)).await?;
    let used: Vec<&str> = used["members"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|member| member["endpoint"].as_str())
        .collect();
    let mut dedicated = known.iter().filter(|member| member.is_dedicated());
    Ok(dedicated.all(|member| {
        member
            .endpoint()
            .is_some_and(|endpoint| used.contains(&&*endpoint))
    }))
}

/// Checks whether this server's member was removed because the store has migrated. If so, configures the
/// server to start without a member. The data directory is kept as a precaution; its files can't be moved,
/// because the database may still be closing.
pub fn moved(server: &Server) -> anyhow::Result<bool> {
    let pki = &server.keys.pki;
    let marker = moving(pki);
    if !marker.exists() {
        return Ok(false);
    }
    let known = members::known(pki)?;
    let urls = known
        .iter()
        .filter(|member| member.is_dedicated())
        .flat_map(|member| member.client_urls.clone());
    let next = Server {
        external: ExternalStore {
            urls: urls.collect(),
            ..ExternalStore::default()
        },
        ..server.clone()
    };
    if server.file.config.as_deref() == Some(config(pki, Part::Server).as_path()) {
        trireme_config::machine::write_config(pki, Part::Server, &next)?;
    }
    files::remove(&marker)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::{is_migrating, leaves_next};
    use proto::etcdserverpb::Member;
    use trireme_config::saved::server_of;

    fn members(names: &[&str]) -> Vec<Member> {
        let member = |(number, name): (usize, &&str)| Member {
            id: number as u64 + 1,
            name: (*name).to_owned(),
            peer_ur_ls: vec![format!("https://10.0.0.{}:2380", number + 1)],
            ..Member::default()
        };
        names.iter().enumerate().map(member).collect()
    }

    #[test]
    fn a_migration_lasts_while_members_on_servers_can_leave() {
        assert!(is_migrating(&members(&["a", "store/t"])));
        for names in [&["a"][..], &["store/t"], &["a", "b", "store/t"]] {
            assert!(!is_migrating(&members(names)), "{names:?}");
        }
    }

    #[test]
    fn members_on_servers_leave_one_after_the_other_once_there_are_as_many_elsewhere() {
        let server =
            |number| server_of(&format!("pki: /p\naddress: 10.0.0.{number}\nname: m")).expect("a server");
        let next = |number, names: &[&str]| leaves_next(&server(number), &members(names));
        assert_eq!(next(1, &["a"]), None);
        assert_eq!(next(1, &["a", "store/t"]), Some(1));
        let moving = ["a", "b", "c", "store/t", "store/u"];
        assert_eq!(next(3, &moving), None);
        let moving = ["a", "b", "c", "store/t", "store/u", "store/v"];
        assert_eq!((next(2, &moving), next(3, &moving)), (None, Some(3)));
    }
}
