//! Leaders that are dead, partitioned, slow, stalled or replaced, against an API server in a
//! simulated network.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ObjectMeta, PostParams};
use kubeclient::{ClientConfig, Credentials, Degraded, LeaderElection, LeaderElectionConfig, client};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use support::sim::{Trace, sim_env};
use test_api::{Api as Objects, Faults, Server};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// An API server, and two candidates that create a ConfigMap every 100 ms while they lead. `a` starts first.
struct World<'a> {
    sim: turmoil::Sim<'a>,
    api: Arc<OnceLock<(Objects, Server)>>,
    /// Who wrote each ConfigMap, and the lease at that moment.
    writes: Arc<Mutex<Vec<(String, Value)>>>,
    trouble: Trouble,
}

/// The names of the candidates that fail their check, and the reason.
type Trouble = Arc<Mutex<Option<(&'static str, Degraded)>>>;

impl World<'_> {
    fn new(faults: Faults) -> Self {
        let sim = turmoil::Builder::new()
            .rng_seed(1)
            .simulation_duration(seconds(3600))
            .tick_duration(Duration::from_millis(5))
            .max_message_latency(Duration::from_millis(10))
            .build();
        let mut world = Self {
            sim,
            api: Arc::default(),
            writes: Arc::default(),
            trouble: Arc::default(),
        };
        let api = Arc::clone(&world.api);
        let writes = Arc::clone(&world.writes);
        world.sim.host("api", move || {
            let api = Arc::clone(&api);
            let writes = Arc::clone(&writes);
            let env = sim_env(1, &Trace::default());
            async move {
                let objects = Objects::with_events(&env);
                let mut lease = Value::Null;
                objects.add_invariant(move |write| {
                    if write.key.plural == "leases" {
                        lease = write.new.cloned().unwrap_or_default();
                    } else if let Some((writer, _)) = write.key.name.split_once('-') {
                        writes
                            .lock()
                            .expect("no panic")
                            .push((writer.to_owned(), lease.clone()));
                    }
                    Ok(())
                });
                let server = Server::start(&objects, &env, faults).await;
                api.get_or_init(|| (objects, server));
                std::future::pending().await
            }
        });
        for (seed, name) in [(2, "a"), (3, "b")] {
            world.run(seconds(1));
            let port = world.server().address.rsplit(':').next().expect("a port");
            let address = format!("api:{port}");
            let trouble = Arc::clone(&world.trouble);
            world.sim.host(name, move || {
                candidate(name, seed, address.clone(), Arc::clone(&trouble))
            });
        }
        world
    }

    fn server(&self) -> &Server {
        &self.api.get().expect("a server").1
    }

    fn objects(&self) -> &Objects {
        &self.api.get().expect("a server").0
    }

    fn degrade(&self, names: &'static str, reason: Degraded) {
        *self.trouble.lock().expect("no panic") = Some((names, reason));
    }

    fn run(&mut self, time: Duration) {
        let end = self.sim.elapsed() + time;
        while self.sim.elapsed() < end {
            self.sim.step().expect("no failure");
        }
    }

    /// Who writes during the next `time`, in order.
    fn writers(&mut self, time: Duration) -> String {
        self.writes.lock().expect("no panic").clear();
        self.run(time);
        let writes = self.writes.lock().expect("no panic");
        for (writer, lease) in writes.iter() {
            let holder = lease["spec"]["holderIdentity"].as_str().unwrap_or_default();
            assert!(
                holder.starts_with(&format!("{writer}_")),
                "{writer} wrote under {lease}"
            );
        }
        let mut writers: Vec<&str> = writes.iter().map(|(writer, _)| writer.as_str()).collect();
        writers.dedup();
        writers.concat()
    }

    /// The shortest duration that a lease announced during the last writes, in milliseconds.
    fn announced(&self) -> Option<u64> {
        let writes = self.writes.lock().expect("no panic");
        let durations = writes.iter().map(|(_, lease)| {
            let text = lease["metadata"]["annotations"]["trireme/lease-duration-ms"].as_str();
            text?.split(' ').next()?.parse().ok()
        });
        durations.min().flatten()
    }
}

async fn candidate(name: &'static str, seed: u64, address: String, trouble: Trouble) -> turmoil::Result {
    let env = sim_env(seed, &Trace::default());
    let config = ClientConfig {
        servers: vec![address],
        ca_pem: None,
        credentials: Credentials::Anonymous,
        user_agent: "test".to_owned(),
    };
    let client = client(&env, &config)?;
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), "default");
    let election = LeaderElection::new(client, LeaderElectionConfig::new("kube-scheduler", name), &env);
    let election = election.with_check(move |led_for| {
        let (names, reason) = trouble.lock().expect("no panic").clone()?;
        // A standby runs no loops.
        let is_hidden = matches!(reason, Degraded::Stuck(_)) && led_for.is_zero();
        (names.contains(name) && !is_hidden).then_some(reason)
    });
    let maps = &maps;
    let env = &env;
    let work = |leadership: kubeclient::Leadership| async move {
        loop {
            let map = ConfigMap {
                metadata: ObjectMeta {
                    name: Some(format!("{name}-{}", env.random.u64())),
                    ..ObjectMeta::default()
                },
                ..ConfigMap::default()
            };
            let _ = leadership.fenced(maps.create(&PostParams::default(), &map)).await;
            sleep(Duration::from_millis(100)).await;
        }
    };
    election.run(&CancellationToken::new(), work).await;
    Ok(())
}

fn slow(admission: Duration) -> Faults {
    Faults {
        admission,
        ..Faults::NONE
    }
}

#[test]
fn a_leader_that_is_dead_or_cut_off_is_replaced_in_two_seconds() {
    let losses: [fn(&mut turmoil::Sim<'_>); 2] = [|sim| sim.crash("a"), |sim| sim.partition("a", "api")];
    for lose in losses {
        let mut world = World::new(Faults::NONE);
        // Candidates need no link between them.
        world.sim.partition("a", "b");
        assert_eq!(world.writers(seconds(20)), "a");
        assert_eq!(world.announced(), Some(1700));
        lose(&mut world.sim);
        assert!(world.writers(seconds(2)).ends_with('b'));
    }
}

#[test]
fn a_webhook_that_becomes_slow_neither_stops_nor_replaces_the_leader() {
    for delay in [seconds(3), seconds(10)] {
        let mut world = World::new(Faults::NONE);
        world.run(seconds(5));
        world.server().set_faults(slow(delay));
        for _ in 0..4 {
            assert_eq!(world.writers(delay * 2), "a");
        }
        world.server().set_faults(Faults::NONE);
        assert_eq!(world.writers(seconds(30)), "a");
        assert_eq!(world.announced(), Some(1700));
    }
}

#[test]
fn leaders_are_elected_and_replaced_while_every_write_is_slow() {
    for ignores_fences in [false, true] {
        let mut world = World::new(Faults {
            ignores_fences,
            ..slow(seconds(10))
        });
        assert_eq!(world.writers(seconds(90)), "a");
        world.sim.crash("a");
        assert!(world.writers(seconds(120)).ends_with('b'));
        assert_eq!(world.writers(seconds(30)), "b");
    }
}

#[test]
fn a_write_that_is_under_way_is_rejected_after_the_lease_has_changed_hands() {
    let mut world = World::new(slow(seconds(3)));
    assert_eq!(world.writers(seconds(20)), "a");
    let taken = json!({"spec": {"holderIdentity": "stock", "leaseDurationSeconds": 15}});
    world
        .objects()
        .change("leases", "kube-system", "kube-scheduler", taken);
    assert_eq!(world.writers(seconds(10)), "");
}

#[test]
fn a_server_without_fences_gets_writes_only_early_in_a_long_lease() {
    let mut world = World::new(Faults {
        ignores_fences: true,
        ..Faults::NONE
    });
    // Not even a stalled leader's lease ends early.
    world.degrade("a", Degraded::Blocked);
    assert_eq!(world.writers(seconds(30)), "a");
    assert_eq!(world.announced(), Some(15_000));
    world.sim.hold("a", "api");
    assert_eq!(world.writers(seconds(12)), "");
    assert_eq!(world.writers(seconds(5)), "b");
    // The upgrade of the server is finished.
    world.server().set_faults(Faults::NONE);
    assert_eq!(world.writers(seconds(70)), "b");
    assert_eq!(world.announced(), Some(1700));
}

#[test]
fn a_stalled_leader_hands_over_only_to_a_standby_that_works() {
    let blind = || Degraded::NotWatching("pods".to_owned());
    let mut world = World::new(Faults::NONE);
    world.degrade("a", blind());
    assert_eq!(world.writers(seconds(14)), "a");
    assert_eq!(world.writers(seconds(4)), "ab");
    world.degrade("ab", blind());
    assert_eq!(world.writers(seconds(25)), "b");
    world.degrade("b", blind());
    assert!(world.writers(seconds(2)).ends_with('a'));
    // The stalled one lets others go first, but it is better than no leader.
    world.sim.crash("a");
    assert!(!world.writers(Duration::from_millis(2500)).contains('b'));
    assert_eq!(world.writers(seconds(2)), "b");
}

#[test]
fn a_loop_that_is_stuck_everywhere_gives_each_candidate_one_turn() {
    let mut world = World::new(Faults::NONE);
    world.degrade("ab", Degraded::Stuck("job"));
    assert_eq!(world.writers(seconds(220)), "ab");
    world.degrade("", Degraded::Stuck("job"));
    assert_eq!(world.writers(seconds(185)), "b");
    world.degrade("b", Degraded::Stuck("job"));
    assert_eq!(world.writers(seconds(18)), "ba");
}
