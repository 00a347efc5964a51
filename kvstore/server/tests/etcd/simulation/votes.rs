//! A member restarts within the leader's lease, and then reaches only another one that has lost touch with
//! the leader. If it voted at once, there would be a second leader that takes writes, while the first one
//! still answers reads without them.

use super::{NAMES, config, kv, leader};
use kvstore_server::{Member, MemberConfig};
use kvstore_storage::MemoryDisk;
use proto::etcdserverpb::{PutRequest, RangeRequest};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use support::sim::{Trace, sim_env};
use support::{Env, InjectedBug, Random};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Long enough for the longest read lease.
const ELECTION: Duration = Duration::from_secs(1);
/// How long members are watched once the link is cut.
const TROUBLE: Duration = Duration::from_secs(6);
/// How long the member that restarts is away.
const AWAY: Duration = Duration::from_millis(20);

#[derive(Default)]
struct Story {
    leader: Option<String>,
    /// The member that can't reach the leader.
    cut_off: Option<String>,
    stale: Option<String>,
}

/// Writes where the leader can't see it, and reads from the leader.
async fn client(env: Env, story: Arc<Mutex<Story>>) {
    let found = loop {
        if let Some(found) = leader(&env).await {
            break found;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    story.lock().unwrap().leader = Some(found.clone());
    let mut number = 0_u64;
    let mut written = 0;
    let end = turmoil::sim_elapsed().unwrap() + TROUBLE;
    while turmoil::sim_elapsed().unwrap() < end {
        tokio::time::sleep(Duration::from_millis(5)).await;
        let Some(other) = story.lock().unwrap().cut_off.clone() else {
            continue;
        };
        number += 1;
        let put = PutRequest {
            key: "k".into(),
            value: number.to_string().into(),
            ..PutRequest::default()
        };
        if !matches!(
            timeout(Duration::from_millis(300), kv(&env, &other).put(put)).await,
            Ok(Ok(_))
        ) {
            continue;
        }
        written = written.max(number);
        let range = RangeRequest {
            key: "k".into(),
            ..RangeRequest::default()
        };
        let read = timeout(Duration::from_millis(100), kv(&env, &found).range(range)).await;
        let Ok(Ok(read)) = read else {
            continue;
        };
        let value = read.into_inner().kvs.pop().map(|kv| kv.value.to_vec());
        let value = String::from_utf8(value.unwrap_or_default()).unwrap();
        if value.parse::<u64>().unwrap_or(0) < written {
            let stale = format!("{found} reads {value:?} after {other} took {written}");
            story.lock().unwrap().stale = Some(stale);
            return;
        }
    }
}

/// Returns the stale read, if there was one.
pub fn run_world(seed: u64, injected_bug: InjectedBug) -> Option<String> {
    let trace = Trace::default();
    let random = Random::seeded(seed);
    let mut sim = super::new_sim(seed, TROUBLE * 3, Duration::from_millis(5));
    let disks: BTreeMap<&str, MemoryDisk> = NAMES.iter().map(|name| (*name, MemoryDisk::new())).collect();
    for name in NAMES {
        let disk = disks[name].clone();
        let trace = trace.clone();
        let boots = Mutex::new(random.u64());
        sim.host(name, move || {
            let boot = {
                let mut boots = boots.lock().unwrap();
                *boots = boots.wrapping_add(1);
                *boots
            };
            let env = Env {
                injected_bug,
                ..sim_env(boot, &trace)
            };
            let config = MemberConfig {
                election_timeout: ELECTION,
                lease_reads: true,
                ..config(name, &disk)
            };
            async move {
                Member::new(config, env)?.run(CancellationToken::new()).await?;
                Ok(())
            }
        });
    }
    let story: Arc<Mutex<Story>> = Arc::default();
    {
        let env = sim_env(random.u64(), &trace);
        let story = Arc::clone(&story);
        sim.client("client", async move {
            client(env, story).await;
            Ok(())
        });
    }
    let mut restarted = None;
    let mut next = Duration::MAX;
    let mut back = Duration::MAX;
    while !sim.step().unwrap() {
        let now = sim.elapsed();
        let found = story.lock().unwrap().leader.take();
        if let Some(found) = found {
            let mut others = NAMES.into_iter().filter(|name| *name != found);
            let cut_off = others.next().unwrap();
            sim.partition(found.as_str(), cut_off);
            story.lock().unwrap().cut_off = Some(cut_off.to_owned());
            restarted = others.next().map(|member| (member, found.clone()));
            // By then, the member that is cut off requests votes.
            next = now + ELECTION * 2;
        }
        let Some((member, leader)) = restarted.clone() else {
            continue;
        };
        if now >= next {
            (next, back) = (Duration::MAX, now + AWAY);
            sim.partition(leader.as_str(), member);
            sim.crash(member);
            disks[member].survive(usize::MAX);
        }
        if now >= back {
            back = Duration::MAX;
            sim.bounce(member);
        }
    }
    story.lock().unwrap().stale.take()
}
