//! Which of several API servers a client uses, in a simulated network with distances.

use futures::AsyncReadExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kubeclient::{ClientConfig, Credentials, replaceable_client};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use support::sim::{Trace, sim_env};
use test_api::{Api as Objects, Faults, Server};
use tokio::time::{sleep, timeout};
use trireme_telemetry::{Logging, Output};

/// Names, and the time of one way in milliseconds.
const SERVERS: [(&str, u64); 3] = [("far", 150), ("near", 1), ("middle", 40)];
const SETTLE: Duration = Duration::from_secs(45);

type Servers = Arc<Mutex<BTreeMap<&'static str, Server>>>;

/// Runs `test` with a client of three servers. Each has one ConfigMap with its own name.
fn simulate<F: Future<Output = ()>>(seed: u64, test: impl FnOnce(kube::Client, Servers) -> F + 'static) {
    simulate_as(seed, false, |client, servers, _| test(client, servers));
}

fn simulate_as<F: Future<Output = ()>>(
    seed: u64,
    is_one_of_many: bool,
    test: impl FnOnce(kube::Client, Servers, kubeclient::ClientHandle) -> F + 'static,
) {
    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .simulation_duration(Duration::from_secs(600))
        .tick_duration(Duration::from_millis(5))
        .build();
    let servers = Servers::default();
    for (name, _) in SERVERS {
        let servers = Arc::clone(&servers);
        sim.host(name, move || {
            let servers = Arc::clone(&servers);
            let env = sim_env(1, &Trace::default());
            async move {
                let objects = Objects::with_events(&env);
                objects.create(
                    "configmaps",
                    json!({"metadata": {"namespace": "default", "name": name}}),
                );
                let server = Server::start(&objects, &env, Faults::NONE).await;
                servers.lock().expect("no panic").insert(name, server);
                std::future::pending().await
            }
        });
    }
    sim.client("client", async move {
        sleep(Duration::from_millis(100)).await;
        let address = |(name, server): (&&str, &Server)| {
            format!("{name}:{}", server.address.rsplit(':').next().expect("a port"))
        };
        let config = ClientConfig {
            servers: servers.lock().expect("no panic").iter().map(address).collect(),
            ca_pem: None,
            credentials: Credentials::Anonymous,
            user_agent: "test".to_owned(),
        };
        let (client, handle) = replaceable_client(&sim_env(seed, &Trace::default()), &config)?;
        handle.set_one_of_many(is_one_of_many);
        test(client, servers, handle).await;
        Ok(())
    });
    for (name, millis) in SERVERS {
        sim.set_link_latency("client", name, Duration::from_millis(millis));
    }
    sim.run().expect("the test ends");
}

/// Returns the name of the server that serves a call.
async fn called(client: &kube::Client) -> Option<String> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), "default");
    let mut list = maps.list(&kube::api::ListParams::default()).await.ok()?;
    list.items.pop()?.metadata.name
}

/// Opens a watch. Its future returns what the watch delivered, if the watch ends soon.
async fn watch(client: &kube::Client) -> impl Future<Output = Option<String>> {
    let request = http::Request::get("/api/v1/configmaps?watch=true").body(Vec::new());
    let events = client.request_stream(request.expect("a request")).await;
    let mut events = Box::pin(events.expect("a watch"));
    async move {
        let mut text = String::new();
        let ended = timeout(SETTLE, events.read_to_string(&mut text)).await;
        ended.ok()?.expect("a clean end");
        Some(text)
    }
}

#[test]
fn calls_and_watches_leave_a_server_without_its_store_for_the_next_nearest_and_return() {
    for seed in 0..3 {
        simulate(seed, async |client, servers| {
            let set_near = |faults| servers.lock().expect("no panic")["near"].set_faults(faults);
            called(&client).await;
            sleep(SETTLE).await;
            assert_eq!(called(&client).await.as_deref(), Some("near"));
            let silent = watch(&client).await;
            set_near(Faults {
                without_store: true,
                ..Faults::NONE
            });
            assert_eq!(called(&client).await, None);
            assert_eq!(called(&client).await.as_deref(), Some("middle"));
            assert!(silent.await.is_some_and(|events| events.contains("near")));
            let away = watch(&client).await;
            set_near(Faults::NONE);
            assert!(away.await.is_some_and(|events| events.contains("middle")));
            assert_eq!(called(&client).await.as_deref(), Some("near"));
            assert_eq!(watch(&client).await.await, None);
        });
    }
}

#[test]
fn one_of_many_clients_moves_its_calls_but_keeps_its_open_watches() {
    simulate_as(1, true, async |client, servers, handle| {
        let set_near = |faults| servers.lock().expect("no panic")["near"].set_faults(faults);
        called(&client).await;
        sleep(SETTLE).await;
        set_near(Faults {
            without_store: true,
            ..Faults::NONE
        });
        assert_eq!(called(&client).await, None);
        sleep(SETTLE).await;
        assert_eq!(called(&client).await.as_deref(), Some("middle"));
        let away = watch(&client).await;
        set_near(Faults::NONE);
        assert_eq!(away.await, None);
        assert_eq!(called(&client).await.as_deref(), Some("near"));
        let next = watch(&client).await;
        handle.set_one_of_many(false);
        let events = next.await.expect("the watch ends");
        assert!(events.contains("middle"), "a new watch took another connection");
    });
}

#[test]
fn watches_leave_a_connection_with_frequent_pings_when_the_client_becomes_one_of_many() {
    simulate_as(1, false, async |client, _, handle| {
        called(&client).await;
        sleep(SETTLE).await;
        let first = watch(&client).await;
        handle.set_one_of_many(true);
        let second = watch(&client).await;
        assert_eq!((first.await.is_some(), second.await), (true, None));
    });
}

#[test]
fn a_client_tries_each_slow_server_and_then_stays_on_one() {
    simulate_as(1, true, async |client, servers, _| {
        called(&client).await;
        sleep(SETTLE).await;
        for server in servers.lock().expect("no panic").values() {
            server.set_faults(Faults {
                admission: SETTLE,
                ..Faults::NONE
            });
        }
        let mut used = Vec::new();
        for _ in 0..20 {
            used.push(called(&client).await.expect("a response"));
            let write = http::Request::delete("/api/v1/namespaces/default/configmaps/none").body(Vec::new());
            let write = client.request_text(write.expect("a request"));
            assert!(timeout(Duration::from_millis(500), write).await.is_err());
        }
        assert!(
            SERVERS.iter().all(|(name, _)| used.contains(&(*name).to_owned())),
            "{used:?}"
        );
        assert!(used[14..].iter().all(|name| *name == used[14]), "{used:?}");
    });
}

#[test]
fn a_watch_of_a_silent_server_fails_after_a_ping_however_rare() {
    for (is_one_of_many, seconds) in [(false, 3..5), (true, 25..32)] {
        simulate_as(1, is_one_of_many, async move |client, _, _| {
            called(&client).await;
            sleep(SETTLE).await;
            let request = http::Request::get("/api/v1/configmaps?watch=true").body(Vec::new());
            let events = client.request_stream(request.expect("a request")).await;
            let mut events = Box::pin(events.expect("a watch"));
            turmoil::partition("client", "near");
            let began = tokio::time::Instant::now();
            let ended = timeout(SETTLE, events.read_to_string(&mut String::new()))
                .await
                .is_ok();
            let waited = began.elapsed().as_secs();
            assert!(ended && seconds.contains(&waited), "{waited} s");
        });
    }
}

#[test]
fn a_client_that_reaches_no_server_says_why_now_and_then() {
    let log = tempfile::NamedTempFile::new().expect("a file");
    let logging = Logging {
        filter: "kubeclient=warn".to_owned(),
        outputs: vec![Output::File(log.path().to_owned())],
        ..Logging::default()
    };
    trireme_telemetry::init_with(&logging).expect("a log");
    simulate(1, async |client, servers| {
        servers.lock().expect("no panic").clear();
        let end = tokio::time::Instant::now() + Duration::from_secs(80);
        while tokio::time::Instant::now() < end {
            sleep(Duration::from_secs(1)).await;
            assert_eq!(called(&client).await, None);
        }
    });
    let log = std::fs::read_to_string(log.path()).expect("a log");
    let explains = |line: &&str| line.contains("failed to reach an API server") && line.contains("near:");
    assert_eq!(log.lines().filter(explains).count(), 3, "{log}");
}
