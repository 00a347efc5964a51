//! Three members in a simulation: the leader crashes and returns while clients write.
//!
//! A simulation must run in its own process, because tokio's task ids are global and determine the order of
//! drops in a crash. The test starts itself again for each run.
#![warn(clippy::disallowed_methods)]

mod lasting;
mod leases;
mod membership;
mod repair;
mod stalls;
mod votes;

use kvstore_server::{ClusterPeer, DataDir, Member, MemberConfig};
use kvstore_storage::MemoryDisk;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{PutRequest, RangeRequest, StatusRequest};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use support::sim::{Trace, sim_env};
use support::{Env, InjectedBug, Random};
use tokio_util::sync::CancellationToken;

const SEED: &str = "KVSTORE_SIMULATION_SEED";
const NAMES: [&str; 3] = ["s1", "s2", "s3"];
const CLIENTS: u64 = 2;
/// Simulated time during which leaders crash.
const TROUBLE: Duration = Duration::from_secs(12);
const END: Duration = Duration::from_secs(20);
const SYNC: Duration = Duration::from_millis(2);

/// Acknowledged writes: key to value.
type Acknowledged = Arc<Mutex<BTreeMap<String, String>>>;

fn config(name: &str, disk: &MemoryDisk) -> MemberConfig {
    let peers = NAMES
        .iter()
        .map(|name| ClusterPeer::new(*name, format!("http://{name}:2380")));
    MemberConfig {
        peer_listen: Some(format!("{name}:2380")),
        initial_cluster: peers.collect(),
        snapshot_entries: 200,
        ..MemberConfig::single(
            name,
            DataDir::Simulated(disk.clone(), SYNC),
            &format!("{name}:2379"),
        )
    }
}

fn new_sim<'a>(seed: u64, duration: Duration, max_latency: Duration) -> turmoil::Sim<'a> {
    turmoil::Builder::new()
        .rng_seed(seed)
        .simulation_duration(duration)
        .tick_duration(Duration::from_millis(1))
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(max_latency)
        .tcp_capacity(65_536)
        .build()
}

fn kv(env: &Env, host: &str) -> KvClient<tonic::transport::Channel> {
    KvClient::new(trireme_grpc::grpc_channel(env, &format!("{host}:2379"), None))
}

/// Writes its own keys one after the other through any member, and notes what was acknowledged.
async fn client(
    number: u64,
    env: Env,
    hosts: &[&str],
    end: Duration,
    pause: Duration,
    acknowledged: Acknowledged,
) {
    let mut write = 0;
    let mut host = number as usize;
    while turmoil::sim_elapsed().unwrap() < end - Duration::from_secs(4) {
        write += 1;
        let key = format!("c{number}/{:03}", write % 50);
        let value = format!("{write:06}");
        let request = PutRequest {
            key: key.clone().into(),
            value: value.clone().into(),
            ..PutRequest::default()
        };
        let mut client = kv(&env, hosts[host % hosts.len()]);
        let put = tokio::time::timeout(Duration::from_millis(900), client.put(request)).await;
        if matches!(put, Ok(Ok(_))) {
            acknowledged.lock().unwrap().insert(key, value);
        } else {
            // The write may have succeeded anyway. The value is then newer than recorded, never older.
            host += 1;
        }
        tokio::time::sleep(pause).await;
    }
}

async fn leader(env: &Env) -> Option<String> {
    for host in NAMES {
        let channel = trireme_grpc::grpc_channel(env, &format!("{host}:2379"), None);
        let mut client = MaintenanceClient::new(channel);
        let status = tokio::time::timeout(Duration::from_millis(200), client.status(StatusRequest {})).await;
        if let Ok(Ok(status)) = status {
            let status = status.into_inner();
            if status.leader != 0 && status.leader == status.header.unwrap().member_id {
                return Some(host.to_owned());
            }
        }
    }
    None
}

fn run_world(seed: u64) -> String {
    let trace = Trace::default();
    let random = Random::seeded(seed);
    let mut sim = new_sim(seed, END * 3, Duration::from_millis(5));
    let disks: BTreeMap<&str, MemoryDisk> = NAMES.iter().map(|name| (*name, MemoryDisk::new())).collect();
    for name in NAMES {
        let disk = disks[name].clone();
        let trace = trace.clone();
        let boots = Arc::new(Mutex::new(0_u64));
        let node_seed = random.u64();
        sim.host(name, move || {
            let boot = {
                let mut boots = boots.lock().unwrap();
                *boots += 1;
                *boots
            };
            let env = sim_env(node_seed.wrapping_add(boot), &trace);
            let config = config(name, &disk);
            async move {
                Member::new(config, env)?.run(CancellationToken::new()).await?;
                Ok(())
            }
        });
    }
    let acknowledged = Acknowledged::default();
    for number in 0..CLIENTS {
        let env = sim_env(random.u64(), &trace);
        let acknowledged = Arc::clone(&acknowledged);
        sim.client(format!("client{number}"), async move {
            client(number, env, &NAMES, END, Duration::from_millis(20), acknowledged).await;
            Ok(())
        });
    }
    // Finds the leader and reports it to the world outside, which crashes it.
    let found: Arc<Mutex<Option<String>>> = Arc::default();
    {
        let env = sim_env(random.u64(), &trace);
        let found = Arc::clone(&found);
        sim.client("observer", async move {
            while turmoil::sim_elapsed().unwrap() < TROUBLE {
                tokio::time::sleep(Duration::from_millis(200)).await;
                let leader = leader(&env).await;
                *found.lock().unwrap() = leader;
            }
            Ok(())
        });
    }
    {
        let env = sim_env(random.u64(), &trace);
        let acknowledged = Arc::clone(&acknowledged);
        sim.client("judge", async move {
            tokio::time::sleep(END).await;
            let expected = acknowledged.lock().unwrap().clone();
            assert!(expected.len() >= 50, "only {} keys were written", expected.len());
            for host in NAMES {
                let request = RangeRequest {
                    key: "c".into(),
                    range_end: "d".into(),
                    ..RangeRequest::default()
                };
                let mut client = kv(&env, host);
                let answer = tokio::time::timeout(Duration::from_secs(8), client.range(request)).await;
                let answer = answer
                    .expect("the cluster has healed")
                    .expect("a linearizable read");
                let found: BTreeMap<String, String> = answer
                    .into_inner()
                    .kvs
                    .into_iter()
                    .map(|kv| {
                        (
                            String::from_utf8(kv.key.to_vec()).unwrap(),
                            String::from_utf8(kv.value.to_vec()).unwrap(),
                        )
                    })
                    .collect();
                for (key, value) in &expected {
                    let stored = found.get(key);
                    assert!(
                        stored.is_some_and(|stored| stored >= value),
                        "{host}: {key} was acknowledged as {value}, is {stored:?}"
                    );
                }
            }
            Ok(())
        });
    }
    let mut crashes = 0;
    let mut crash_at = Duration::from_secs(2);
    let mut down: Option<(String, Duration)> = None;
    while !sim.step().unwrap() {
        let now = sim.elapsed();
        if let Some((host, until)) = &down
            && now >= *until
        {
            sim.bounce(host.as_str());
            down = None;
        }
        if down.is_none() && now >= crash_at && now < TROUBLE {
            let leader = found.lock().unwrap().take();
            if let Some(host) = leader {
                sim.crash(host.as_str());
                let disk = &disks[host.as_str()];
                // The disk may have written more than it was asked to.
                disk.survive(random.below(0..disk.unsynced() as u64 + 1) as usize);
                crashes += 1;
                down = Some((host, now + Duration::from_millis(random.below(100..1500))));
                crash_at = now + Duration::from_millis(random.below(1500..3000));
            }
        }
    }
    assert!(crashes >= 2, "only {crashes} crashes");
    let summary = trace.summary();
    format!(
        "seed {seed}: {crashes} crashes, {} keys, {} events, trace {:016x}",
        acknowledged.lock().unwrap().len(),
        summary.events,
        summary.hash
    )
}

/// Runs one simulation if this process was started for it, and does nothing otherwise.
#[test]
fn world() {
    if let Ok(seed) = std::env::var(SEED) {
        println!("\nRESULT {}", run_world(seed.parse().unwrap()));
    }
}

/// Like [`world`], with membership changes.
#[test]
fn world_of_changes() {
    if let Ok(seed) = std::env::var(SEED) {
        println!("\nRESULT {}", membership::run_world(seed.parse().unwrap()));
    }
}

/// A simulation in which a member restarts within the leader's lease.
#[test]
fn world_of_votes() {
    if let Ok(seed) = std::env::var(SEED) {
        println!(
            "\nRESULT {:?}",
            votes::run_world(seed.parse().unwrap(), InjectedBug::NONE)
        );
    }
}

/// Like [`world_of_votes`], with the bug that members vote right after a restart.
#[test]
fn world_of_early_votes() {
    if let Ok(seed) = std::env::var(SEED) {
        let early = InjectedBug::with("vote-right-after-a-start");
        println!("\nRESULT {:?}", votes::run_world(seed.parse().unwrap(), early));
    }
}

fn in_a_process_of_its_own(world: &str, seed: u64) -> String {
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            &format!("simulation::{world}"),
            "--nocapture",
            "--test-threads=1",
        ])
        .env(SEED, seed.to_string())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        output.status.success(),
        "seed {seed} (again by {SEED}={seed} and the test `{world}`):\n{text}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let result = text.lines().find_map(|line| line.strip_prefix("RESULT "));
    result.expect("a result").to_owned()
}

#[test]
fn no_acknowledged_write_is_lost_when_leaders_crash_and_return() {
    for seed in 1..=3 {
        eprintln!("{}", in_a_process_of_its_own("world", seed));
    }
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    assert_eq!(
        in_a_process_of_its_own("world", 7),
        in_a_process_of_its_own("world", 7)
    );
}

#[test]
fn no_acknowledged_write_is_lost_when_members_come_and_go() {
    for seed in 1..=2 {
        eprintln!("{}", in_a_process_of_its_own("world_of_changes", seed));
    }
}

#[test]
fn no_read_is_stale_when_a_member_comes_back_within_the_lease() {
    for seed in 1..=2 {
        assert_eq!(in_a_process_of_its_own("world_of_votes", seed), "None");
    }
    // With the bug injected, the simulation must detect a stale read.
    let mut seeds = 1..=5;
    assert!(seeds.any(|seed| in_a_process_of_its_own("world_of_early_votes", seed) != "None"));
}

#[test]
fn world_of_repairs() {
    if let Ok(seed) = std::env::var(SEED) {
        repair::run_world(seed.parse().unwrap());
        println!("\nRESULT repaired");
    }
}

#[test]
fn a_member_gives_up_its_data_for_a_snapshot_only_beside_a_quorum_and_keeps_its_promises() {
    in_a_process_of_its_own("world_of_repairs", 1);
}

/// A simulation with one of the lasting conditions. The seed selects which.
#[test]
fn world_of_lasting_conditions() {
    if let Ok(number) = std::env::var(SEED) {
        let (condition, bug) = lasting::CASES[number.parse::<usize>().unwrap() / 2];
        let has_injected_bug = number.parse::<usize>().unwrap() % 2 == 1;
        let injected_bug = if has_injected_bug {
            InjectedBug::with(bug)
        } else {
            InjectedBug::NONE
        };
        println!("\nRESULT {:?}", lasting::run_world(condition, injected_bug));
    }
}

#[test]
fn a_healthy_majority_makes_progress_under_lasting_conditions() {
    for (number, (condition, bug)) in (0..).zip(lasting::CASES) {
        let run = |number| in_a_process_of_its_own("world_of_lasting_conditions", number);
        assert_eq!(run(number * 2), "Ok(())", "{condition:?}");
        assert_ne!(run(number * 2 + 1), "Ok(())", "{condition:?} with {bug}");
    }
}
