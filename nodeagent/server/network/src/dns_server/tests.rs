//! Tests with real sockets on loopback: cluster names, forwarded names, and unresponsive resolvers.

use super::upstream::{Transport, Upstream};
use super::{DnsServerConfig, Shared, sync_zone, tcp, udp};
use k8s_openapi::api::core::v1::Service;
use kubeclient::Writer;
use nodeagent_core::DnsZone;
use parking_lot::RwLock;
use serde_json::json;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use support::Env;
use tokio::net::UdpSocket;
use tokio::time::timeout;

const DEADLINE: Duration = Duration::from_secs(30);

/// Builds a query for the address of `name`, with ID 7.
fn query(name: &str) -> Vec<u8> {
    let mut bytes = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        bytes.push(u8::try_from(label.len()).expect("a short label"));
        bytes.extend_from_slice(label.as_bytes());
    }
    bytes.extend_from_slice(&[0, 0, 1, 0, 1]);
    bytes
}

fn code(response: &[u8]) -> u8 {
    response[3] & 0x0f
}

struct World {
    services: Writer<Service>,
    shared: Arc<Shared>,
    address: SocketAddr,
    tasks: tokio::task::JoinSet<()>,
}

async fn world(upstreams: Vec<SocketAddr>) -> World {
    let env = Env::production();
    let services = Writer::default();
    let slices = Writer::default();
    let shared = Arc::new(Shared {
        zone: RwLock::new(DnsZone::new("cluster.local")),
        is_complete: false.into(),
        services: services.store().clone(),
        slices: slices.store().clone(),
        upstream: Upstream::new(upstreams, Vec::new(), &env),
    });
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let address = socket.local_addr().expect("an address");
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(udp::serve(socket, Arc::clone(&shared)));
    tasks.spawn(sync_zone(
        Arc::clone(&shared),
        services.store().subscribe(),
        slices.store().subscribe(),
    ));
    slices.replace(Vec::new());
    World {
        services,
        shared,
        address,
        tasks,
    }
}

async fn ask(server: SocketAddr, name: &str) -> Vec<u8> {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    socket.send_to(&query(name), server).await.expect("sent");
    let mut buffer = vec![0; 512];
    let received = timeout(DEADLINE, socket.recv(&mut buffer))
        .await
        .expect("in time");
    buffer.truncate(received.expect("a response"));
    buffer
}

#[tokio::test]
async fn names_of_the_cluster_are_rejected_until_known_and_then_answered_on_both_transports() {
    let mut world = world(Vec::new()).await;
    let name = "web.default.svc.cluster.local";
    assert_eq!(
        code(&ask(world.address, name).await),
        2,
        "not denied before the list is there"
    );
    let service =
        json!({"metadata": {"namespace": "default", "name": "web"}, "spec": {"clusterIP": "10.96.0.5"}});
    world
        .services
        .replace(vec![serde_json::from_value(service).expect("a service")]);
    let answered = timeout(DEADLINE, async {
        loop {
            let response = ask(world.address, name).await;
            if code(&response) == 0 {
                return response;
            }
        }
    });
    let response = answered.await.expect("in time");
    assert_eq!(&response[..2], [0, 7]);
    assert!(response.windows(4).any(|bytes| bytes == [10, 96, 0, 5]));

    let env = Env::production();
    let listener = env.net.listen("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    world.tasks.spawn(tcp::serve(listener, Arc::clone(&world.shared)));
    let mut stream = env.net.connect(&address).await.expect("connected");
    for _ in 0..2 {
        tcp::write_message(&mut stream, &query(name)).await.expect("sent");
        let response = timeout(DEADLINE, tcp::read_message(&mut stream))
            .await
            .expect("in time");
        assert_eq!(code(&response.expect("a response")), 0);
    }
}

#[tokio::test]
async fn other_names_are_asked_of_the_resolver_that_answers_and_fail_clearly_without_one() {
    let silent = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let resolver = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let upstreams = vec![
        silent.local_addr().expect("an address"),
        resolver.local_addr().expect("an address"),
    ];
    let echo = tokio::spawn(async move {
        let mut buffer = vec![0; 512];
        while let Ok((length, client)) = resolver.recv_from(&mut buffer).await {
            buffer[2] |= 0x80;
            let _ = resolver.send_to(&buffer[..length], client).await;
        }
    });
    let first = world(upstreams).await;
    let response = ask(first.address, "example.com").await;
    assert_eq!(
        (&response[..2], response[2] & 0x80, code(&response)),
        (&[0, 7][..], 0x80, 0)
    );
    // The unresponsive resolver is skipped the second time.
    let question = query("example.com");
    let again = first.shared.upstream.forward(&question, Transport::Udp);
    assert!(timeout(DEADLINE, again).await.expect("in time").is_some());
    echo.abort();
    let alone = world(Vec::new()).await;
    assert_eq!(code(&ask(alone.address, "example.com").await), 2);
}

/// Starts a resolver that returns `address` for every name. Also returns its query counter.
async fn resolver(address: [u8; 4]) -> (SocketAddr, Arc<AtomicUsize>) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let local = socket.local_addr().expect("an address");
    let asked = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&asked);
    tokio::spawn(async move {
        let mut buffer = vec![0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            count.fetch_add(1, Ordering::Relaxed);
            let mut response = buffer[..length].to_vec();
            (response[2], response[7]) = (0x81, 1);
            // The name of the question, type A, class IN, 20 s.
            response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 20, 0, 4]);
            response.extend(address);
            let _ = socket.send_to(&response, client).await;
        }
    });
    (local, asked)
}

#[tokio::test]
async fn a_domain_has_resolvers_of_its_own_and_answers_are_remembered() {
    let (usual, usually_asked) = resolver([192, 0, 2, 1]).await;
    let (special, specially_asked) = resolver([192, 0, 2, 2]).await;
    let world = world(vec![usual]).await;
    let stubs = format!(r#"{{"acme.local": ["{special}"]}}"#);
    let data = BTreeMap::from([("stubDomains".to_owned(), stubs)]);
    world.shared.upstream.set_forwarding(&data);
    for _ in 0..3 {
        assert!(
            ask(world.address, "db.acme.local")
                .await
                .ends_with(&[192, 0, 2, 2])
        );
        assert!(ask(world.address, "example.com").await.ends_with(&[192, 0, 2, 1]));
    }
    let asked = [usually_asked, specially_asked].map(|count| count.load(Ordering::Relaxed));
    assert_eq!(asked, [1, 1]);
    // The resolvers have changed, so the cache is cleared.
    world.shared.upstream.set_forwarding(&BTreeMap::new());
    assert!(
        ask(world.address, "db.acme.local")
            .await
            .ends_with(&[192, 0, 2, 1])
    );
}

#[test]
fn the_server_never_forwards_to_itself() {
    let texts = |list: &[&str]| list.iter().map(|&text| text.to_owned()).collect::<Vec<_>>();
    let config = DnsServerConfig::new(
        &texts(&["10.96.0.10"]),
        "cluster.local",
        &texts(&["10.96.0.10", "10.0.0.2"]),
    );
    assert_eq!(config.upstreams, ["10.0.0.2:53".parse().expect("an address")]);
    assert_eq!(config.listen, ["10.96.0.10:53".parse().expect("an address")]);
}

#[tokio::test]
async fn a_name_that_times_out_does_not_pause_a_working_resolver() {
    let resolver = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let upstream = Upstream::new(
        vec![resolver.local_addr().expect("an address")],
        Vec::new(),
        &Env::production(),
    );
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = resolver.recv_from(&mut buffer).await {
            if !buffer[13..length].starts_with(b"slow") {
                resolver.send_to(&buffer[..length], client).await.expect("sent");
            }
        }
    });
    let udp = super::Transport::Udp;
    assert_eq!(upstream.forward(&query("slow.test"), udp).await, None);
    assert!(upstream.forward(&query("fast.test"), udp).await.is_some());
}
