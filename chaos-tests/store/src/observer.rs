//! An outside observer of the store. It records everything, knows the leader, and checks at the end whether
//! the store has recovered.

use crate::client::Client;
use crate::history::{History, Outcome, Request, now};
use crate::outcome::Violation;
use crate::patience::patience;
use crate::stage::{RunState, Stage};
use crate::workload::recorder;
use anyhow::{Context as _, anyhow, bail};
use parking_lot::Mutex;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{
    HashKvRequest, LeaseLeasesRequest, PutRequest, RangeRequest, StatusRequest, StatusResponse,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use support::Env;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;

/// How often members are asked for the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(150);
const CALL: Duration = Duration::from_millis(1_000);
/// A condition that isn't met within this time is a violation.
/// It is much longer than an election, a lease and a reconnection.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The key of the observer's own writes.
const KEY: &str = "observer";

/// The last status of each member, and when it was received.
pub type Seen = BTreeMap<&'static str, (Duration, StatusResponse)>;

/// The findings of the observer.
#[derive(Debug, Default)]
pub struct Findings {
    /// The first condition that wasn't met in time.
    pub violation: Option<Violation>,
    pub seen: Seen,
    /// How long it took until all conditions were met.
    pub healed_in: Duration,
}

/// The observer's findings, shared with the simulation. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Report(Arc<Mutex<Findings>>);

impl Report {
    pub fn with<T>(&self, act: impl FnOnce(&mut Findings) -> T) -> T {
        act(&mut self.0.lock())
    }
}

/// Observes until all conditions are met, or until one can't be met any more.
pub async fn observe(
    env: Env,
    members: &'static [&'static str],
    history: History,
    run_state: RunState,
    report: Report,
) {
    for member in members {
        let client = Client::new(
            format!("recorder-of-{member}"),
            env.clone(),
            &[*member],
            history.clone(),
        );
        tokio::spawn(recorder(client, run_state.clone()));
    }
    let looking = tokio::spawn(look(env.clone(), members, run_state.clone(), report.clone()));
    while run_state.stage() < Stage::Quiet {
        sleep(POLL_INTERVAL).await;
    }
    let since = now();
    let judged = conditions(&env, members, &run_state, &history).await;
    report.with(|findings| {
        findings.violation = judged.err();
        findings.healed_in = now().saturating_sub(since);
    });
    run_state.enter(Stage::Done);
    looking.abort();
}

fn connect(env: &Env, member: &str) -> Channel {
    trireme_grpc::grpc_channel(env, &format!("{member}:2379"), None)
}

async fn status(channel: Channel) -> Result<StatusResponse, Status> {
    let answer = timeout(CALL, MaintenanceClient::new(channel).status(StatusRequest {})).await;
    Ok(answer
        .map_err(|_| Status::deadline_exceeded("no answer"))??
        .into_inner())
}

/// Reports the leader to the run state and each status to the report, until it is aborted.
pub async fn look(env: Env, members: &'static [&'static str], run_state: RunState, report: Report) {
    let mut channels: BTreeMap<&'static str, Channel> = members
        .iter()
        .map(|member| (*member, connect(&env, member)))
        .collect();
    loop {
        let answers = futures_of(members, |member| status(channels[member].clone())).await;
        let mut leader: Option<(u64, &'static str)> = None;
        for (member, answer) in answers {
            let Ok(answer) = answer else {
                channels.insert(member, connect(&env, member));
                continue;
            };
            let leads = answer
                .header
                .as_ref()
                .is_some_and(|header| header.member_id == answer.leader);
            if leads && leader.is_none_or(|(term, _)| answer.raft_term > term) {
                leader = Some((answer.raft_term, member));
            }
            run_state.note_term(answer.raft_term, now());
            report.with(|findings| findings.seen.insert(member, (now(), answer)));
        }
        if leader.is_some() {
            run_state.name_leader(leader.map(|(_, member)| member));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Asks all members concurrently.
async fn futures_of<T, F: Future<Output = T>>(
    members: &'static [&'static str],
    ask: impl Fn(&'static str) -> F,
) -> Vec<(&'static str, T)> {
    let asked = members.iter().map(|member| {
        let asked = ask(member);
        async move { (*member, asked.await) }
    });
    futures::future::join_all(asked).await
}

/// Waits until `look` succeeds.
async fn eventually<T>(condition: &str, look: impl AsyncFn() -> anyhow::Result<T>) -> Result<T, Violation> {
    let began = Instant::now();
    let bound = patience(TIMEOUT, 20);
    loop {
        let complaint = match look().await {
            Ok(found) => return Ok(found),
            Err(complaint) => complaint,
        };
        if began.elapsed() > bound {
            return Err(Violation::liveness(
                condition,
                format!("not within {bound:?} after the last fault: {complaint:#}"),
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Each condition builds on the one before it, so the first one that fails explains most.
async fn conditions(
    env: &Env,
    members: &'static [&'static str],
    run_state: &RunState,
    history: &History,
) -> Result<(), Violation> {
    eventually(
        "every client has finished its last request",
        async || match run_state.at_work() {
            0 => Ok(()),
            at_work => Err(anyhow!("{at_work} are still working")),
        },
    )
    .await?;
    eventually("every member has the same leader", async || {
        let mut leaders = BTreeMap::new();
        for (member, status) in futures_of(members, |member| status(connect(env, member))).await {
            let status = status.map_err(|status| anyhow!("{member}: {status}"))?;
            leaders.insert(member, status.leader);
        }
        let first = leaders.values().next().copied().unwrap_or(0);
        if first != 0 && leaders.values().all(|leader| *leader == first) {
            Ok(())
        } else {
            Err(anyhow!("{leaders:x?}"))
        }
    })
    .await?;
    for member in members {
        eventually("every member serves writes", async || {
            put(env, member, history).await
        })
        .await?;
    }
    eventually("leases expire if nobody renews them", async || {
        for (member, leases) in futures_of(members, |member| leases(env, member)).await {
            let leases = leases?;
            if !leases.is_empty() {
                bail!("{member} still has {leases:?}");
            }
        }
        Ok(())
    })
    .await?;
    let revision = eventually("every member serves reads of the same state", async || {
        let mut revisions = BTreeMap::new();
        for (member, found) in futures_of(members, |member| read_all(env, member, history)).await {
            revisions.insert(member, found?);
        }
        let first = revisions.values().next().copied().unwrap_or(0);
        if revisions.values().all(|revision| *revision == first) {
            Ok(first)
        } else {
            Err(anyhow!("{revisions:?}"))
        }
    })
    .await?;
    eventually("a watcher on every member receives every event", async || {
        let reached: BTreeMap<&str, i64> = members
            .iter()
            .map(|member| (*member, run_state.recorded_of(member)))
            .collect();
        if reached.values().all(|reached| *reached >= revision) {
            Ok(())
        } else {
            Err(anyhow!(
                "the last revision is {revision}, the watchers have reached {reached:?}"
            ))
        }
    })
    .await?;
    let hashes = eventually("every member reports the hash of its history", async || {
        let mut hashes = BTreeMap::new();
        for (member, hash) in futures_of(members, |member| hash(env, member, revision)).await {
            hashes.insert(member, hash?);
        }
        // Some members may still be compacting.
        let compacted: Vec<i64> = hashes.values().map(|(_, compacted)| *compacted).collect();
        if compacted.windows(2).all(|pair| pair[0] == pair[1]) {
            Ok(hashes)
        } else {
            Err(anyhow!("{hashes:?}"))
        }
    })
    .await?;
    let mut values = hashes.values().map(|(hash, _)| *hash);
    let first = values.next();
    if values.any(|hash| Some(hash) != first) {
        return Err(Violation::safety(
            "all members hold the same history",
            format!("{hashes:?}"),
        ));
    }
    Ok(())
}

async fn asked<T>(call: impl Future<Output = Result<tonic::Response<T>, Status>>) -> anyhow::Result<T> {
    match timeout(patience(CALL * 3, 1), call).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => Err(anyhow!("{status}")),
        Err(_) => Err(anyhow!("no answer")),
    }
}

/// Recorded and checked like any client's requests.
async fn ask(env: &Env, member: &'static str, history: &History, request: Request) -> anyhow::Result<i64> {
    let mut client = Client::new(
        format!("observer-of-{member}"),
        env.clone(),
        &[member],
        history.clone(),
    );
    match client.ask(request).await {
        Outcome::Answered { revision, .. } => Ok(revision),
        Outcome::Refused(why) | Outcome::Unknown(why) => Err(anyhow!("{member}: {why}")),
    }
}

async fn put(env: &Env, member: &'static str, history: &History) -> anyhow::Result<()> {
    let put = PutRequest {
        key: KEY.into(),
        value: format!("{member} at {:?}", now()).into(),
        ..PutRequest::default()
    };
    ask(env, member, history, Request::Put(put)).await.map(|_| ())
}

/// Returns the revision at which it read.
async fn read_all(env: &Env, member: &'static str, history: &History) -> anyhow::Result<i64> {
    let all = RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        ..RangeRequest::default()
    };
    ask(env, member, history, Request::Range(all)).await
}

async fn leases(env: &Env, member: &'static str) -> anyhow::Result<Vec<i64>> {
    let mut client = LeaseClient::new(connect(env, member));
    let answer = asked(client.lease_leases(LeaseLeasesRequest {})).await;
    let answer = answer.context(member)?;
    Ok(answer.leases.into_iter().map(|lease| lease.id).collect())
}

async fn hash(env: &Env, member: &'static str, revision: i64) -> anyhow::Result<(u32, i64)> {
    let mut client = MaintenanceClient::new(connect(env, member));
    let answer = asked(client.hash_kv(HashKvRequest { revision })).await;
    let answer = answer.context(member)?;
    Ok((answer.hash, answer.compact_revision))
}
