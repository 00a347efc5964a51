//! Tests with real sockets on loopback, which play the agent, the clients and the name servers.

use super::feed::Sources;
use super::protocol::{Change, Outcome, Receiver, Report, Start, Update, send};
use super::resolver::{Answer, Resolver};
use super::sockets::Sockets;
use super::upstream::MAX_WAITING;
use super::wire::{Transport, exchange, query_for};
use kubeclient::Writer;
use serde_json::json;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use support::Env;
use tokio::net::{UdpSocket, UnixStream};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const DEADLINE: Duration = Duration::from_secs(30);
const WEB: &str = "web.default.svc.cluster.local";
const SERVFAIL: u8 = 2;
const NXDOMAIN: u8 = 3;
const REFUSED: u8 = 5;

fn code(response: &[u8]) -> u8 {
    response[3] & 0x0f
}

fn start(directory: &Path) -> Start {
    Start {
        domain: "cluster.local".to_owned(),
        addresses: Vec::new(),
        handover: directory.join("dns.sock"),
    }
}

/// Returns a complete zone with one Service.
fn zone(name: &str, address: &str) -> Vec<Change> {
    let (services, slices) = (Writer::default(), Writer::default());
    let sources = Sources {
        services: services.store().clone(),
        slices: slices.store().clone(),
        settings: Writer::default().store().clone(),
    };
    let mut feed = sources.feed();
    slices.replace(Vec::new());
    assert!(feed.take().is_empty(), "complete without the Services");
    let service = json!({"metadata": {"namespace": "default", "name": name}, "spec": {"clusterIP": address}});
    services.replace(vec![serde_json::from_value(service).expect("a Service")]);
    feed.take()
}

fn resolver(servers: &[SocketAddr]) -> Arc<Resolver> {
    let resolver = Resolver::new(&start(Path::new("")), &Env::production());
    resolver.upstream.set_defaults(servers.to_vec());
    Arc::new(resolver)
}

fn settings(key: &str, value: &str) -> Change {
    Change::Settings([(key.to_owned(), value.to_owned())].into())
}

async fn response(answer: Answer) -> Vec<u8> {
    match answer {
        Answer::Now(response) => response,
        Answer::Later(response) => response.await,
    }
    .expect("a response")
}

async fn ask(resolver: &Arc<Resolver>, name: &str) -> Vec<u8> {
    response(resolver.answer(&query_for(name), Transport::Udp)).await
}

/// Starts a name server that ignores its first `lost` queries, and names that begin with `slow`. It gives all
/// others the address 192.0.2.`host`. Also returns the number of its queries other than health checks.
async fn name_server(host: u8, lost: usize) -> (SocketAddr, Arc<AtomicUsize>) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let local = socket.local_addr().expect("an address");
    let asked = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&asked);
    tokio::spawn(async move {
        let mut buffer = vec![0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            let before = count.fetch_add(usize::from(buffer[12] != 0), Ordering::Relaxed);
            if before < lost || buffer[13..].starts_with(b"slow") {
                continue;
            }
            let mut response = buffer[..length].to_vec();
            (response[2], response[7]) = (0x81, 1);
            // The name of the question, type A, class IN, 30 s.
            response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 30, 0, 4, 192, 0, 2, host]);
            let _ = socket.send_to(&response, client).await;
        }
    });
    (local, asked)
}

/// Starts a server as an agent does, and leaves it without that agent.
async fn orphan(
    sockets: &Sockets,
    start: &Start,
    web: &str,
    upstream: SocketAddr,
) -> JoinHandle<std::io::Result<()>> {
    let (ours, theirs) = UnixStream::pair().expect("a pair");
    sockets.send(&ours).expect("sent");
    let server = tokio::spawn(super::run(theirs, Env::production(), CancellationToken::new()));
    let (reports, mut ours) = ours.into_split();
    let mut updates: Vec<_> = zone("web", web).into_iter().map(Update::Cluster).collect();
    updates.extend([Update::NameServers(vec![upstream]), Update::Heartbeat]);
    send(&mut ours, &[start]).await.expect("sent");
    send(&mut ours, &updates).await.expect("sent");
    let _: Report = Receiver::new(reports).next().await.expect("a report");
    server
}

#[tokio::test]
async fn a_server_outlives_its_agent_and_loses_no_query_to_its_successor() {
    let directory = tempfile::tempdir().expect("a directory");
    let start = start(directory.path());
    let sockets = Sockets::bind(&[([127, 0, 0, 1], 0).into()]).expect("ports");
    let tcp = sockets.listen().expect("listeners")[0]
        .1
        .local_addr()
        .expect("an address");
    let client = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    client.connect(sockets.addresses()[0]).await.expect("a route");
    let next_host = async || {
        let mut buffer = [0; 512];
        let length = timeout(DEADLINE, client.recv(&mut buffer))
            .await
            .expect("in time");
        buffer[length.expect("a response") - 1]
    };
    // Both queries wait for the first server. The external one is still open when that is replaced.
    let (upstream, _) = name_server(9, 2).await;
    for name in ["example.test", WEB] {
        client.send(&query_for(name)).await.expect("sent");
    }
    let first = orphan(&sockets, &start, "10.96.0.5", upstream).await;
    drop(sockets);
    assert_eq!(next_host().await, 5);

    let sockets = Sockets::fetch(&start.handover).await.expect("the sockets");
    let _second = orphan(&sockets, &start, "10.96.0.6", upstream).await;
    let ended = timeout(DEADLINE, first).await.expect("in time");
    ended.expect("a task").expect("a clean end");
    assert_eq!(next_host().await, 9);
    let over_tcp = exchange(tcp, &query_for(WEB), Transport::Tcp, &Env::production()).await;
    assert_eq!(over_tcp.expect("a response").last(), Some(&6));
}

#[tokio::test]
async fn an_offer_replaces_only_a_socket() {
    let directory = tempfile::tempdir().expect("a directory");
    let [file, link, stale] = ["file", "link", "stale"].map(|name| directory.path().join(name));
    std::fs::write(&file, "notes").expect("a file");
    std::os::unix::fs::symlink(&stale, &link).expect("a link");
    drop(std::os::unix::net::UnixListener::bind(&stale).expect("a socket"));
    let sockets = Sockets::bind(&[([127, 0, 0, 1], 0).into()]).expect("ports");
    tokio::select! {
        biased;
        _ = futures::future::join_all([&file, &link, &stale].map(|path| sockets.offer(path))) => panic!("no successor"),
        fetched = Sockets::fetch(&stale) => assert_eq!(fetched.expect("the sockets").addresses(), sockets.addresses()),
    }
    assert_eq!(std::fs::read_to_string(file).expect("a file"), "notes");
    assert!(link.is_symlink());
}

#[tokio::test]
async fn no_name_is_denied_before_the_zone_is_known_and_a_new_zone_keeps_the_hosts() {
    let resolver = resolver(&[]);
    let empty = || start(Path::new("")).empty_zone();
    assert_eq!(code(&ask(&resolver, WEB).await), SERVFAIL);
    resolver.apply(settings("hosts", "192.0.2.7 nas.test"));
    resolver.replace(empty(), zone("web", "10.96.0.5"));
    assert_eq!(ask(&resolver, WEB).await.last(), Some(&5));
    resolver.replace(empty(), zone("db", "10.96.0.6"));
    assert_eq!(code(&ask(&resolver, WEB).await), NXDOMAIN);
    assert_eq!(ask(&resolver, "nas.test").await.last(), Some(&7));
}

#[tokio::test]
async fn a_silent_server_is_reported_and_the_next_one_answers() {
    let (silent, _) = name_server(1, usize::MAX).await;
    let resolver = resolver(&[silent, name_server(2, 0).await.0]);
    assert_eq!(ask(&resolver, "example.test").await.last(), Some(&2));
    assert!(resolver.report().failures.contains_key(&silent));
}

#[tokio::test]
async fn a_server_that_is_down_is_still_asked() {
    // A connected socket refuses the datagrams of others.
    let server = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let address = server.local_addr().expect("an address");
    server.connect(address).await.expect("a route");
    let resolver = resolver(&[address]);
    for _ in 0..2 {
        assert_eq!(code(&ask(&resolver, "example.test").await), SERVFAIL);
        assert!(resolver.report().failures.contains_key(&address));
    }
}

#[tokio::test]
async fn waiting_queries_keep_out_neither_the_zone_nor_the_cache_nor_other_servers() {
    let resolver = resolver(&[name_server(1, 0).await.0]);
    let (special, _) = name_server(2, 0).await;
    resolver.replace(start(Path::new("")).empty_zone(), zone("web", "10.96.0.5"));
    resolver.apply(settings(
        "stubDomains",
        &format!(r#"{{"acme.test": ["{special}"]}}"#),
    ));
    assert_eq!(ask(&resolver, "cached.test").await.last(), Some(&1));
    let slow = query_for("slow.test");
    let waiting: Vec<_> = (0..MAX_WAITING)
        .map(|_| resolver.answer(&slow, Transport::Udp))
        .collect();
    assert_eq!(code(&ask(&resolver, "other.test").await), REFUSED);
    for (name, host) in [(WEB, 5), ("cached.test", 1), ("db.acme.test", 2)] {
        assert_eq!(ask(&resolver, name).await.last(), Some(&host), "{name}");
    }
    assert_eq!(resolver.report().queries[&Outcome::Refused], 1);
    drop(waiting);
    assert_eq!(ask(&resolver, "other.test").await.last(), Some(&1));
    resolver.apply(settings("stubDomains", ""));
    assert_eq!(ask(&resolver, "db.acme.test").await.last(), Some(&1));
}

#[tokio::test]
async fn equal_queries_share_an_exchange_and_keep_their_ids() {
    let (server, asked) = name_server(1, 0).await;
    let resolver = resolver(&[server]);
    let mut query = query_for("example.test");
    let answers: Vec<_> = (0..20)
        .map(|id| {
            query[1] = id;
            (id, resolver.answer(&query, Transport::Udp))
        })
        .collect();
    for (id, answer) in answers {
        assert_eq!(response(answer).await[..4], [0, id, 0x81, 0]);
    }
    assert!(asked.load(Ordering::Relaxed) < 20);
}

#[tokio::test]
async fn the_server_never_forwards_to_itself() {
    let (own, _) = name_server(1, 0).await;
    let start = Start {
        addresses: vec![own],
        ..start(Path::new(""))
    };
    let resolver = Arc::new(Resolver::new(&start, &Env::production()));
    resolver.upstream.set_defaults(vec![own]);
    assert_eq!(code(&ask(&resolver, "example.test").await), SERVFAIL);
}

#[test]
fn searches_for_cluster_names_are_told_from_external_names() {
    let mut known = start(Path::new("")).empty_zone();
    known.set_service("shop/web", &Default::default());
    let is_meant = |name: &str| known.may_be_meant(&name.split('.').map(str::to_owned).collect::<Vec<_>>());
    for name in [
        "db",
        "db.shop",
        "web-0.web",
        "db.a.svc.cluster.local.lan",
        "1.0.0.10.in-addr.arpa",
    ] {
        assert!(is_meant(name), "{name}");
    }
    assert!(!is_meant("web.shop.test"));
}
