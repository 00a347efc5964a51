//! Connections that begin while the kernel commits a change of the proxy's rules.

use super::{World, service, slice};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use nodeagent_core::{Family, ProxySettings, Ruleset};
use nodeagent_server::{Nft, RulesetSink as _};
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const NODE: usize = 0;
const CLIENT: usize = 1;
const PODS: [usize; 2] = [2, 3];
/// A commit endangers a connection for about a microsecond, so it takes many to see a fault.
const CHANGES: usize = 3000;

/// Opens a connection and resets it, so that its port is free at once.
fn connect(target: SocketAddr, servers: &[TcpListener]) -> io::Result<()> {
    let stream = TcpStream::connect_timeout(&target, Duration::from_secs(20))?;
    rustix::net::sockopt::set_socket_linger(&stream, Some(Duration::ZERO))?;
    drop(stream);
    for server in servers {
        while server.accept().is_ok() {}
    }
    Ok(())
}

/// The EndpointSlice of both pods.
fn pods(are_ready: [bool; 2]) -> Arc<EndpointSlice> {
    let mut slice = Arc::unwrap_or_clone(slice(&["10.244.1.2", "10.244.1.3"]));
    for (endpoint, is_ready) in slice.endpoints.iter_mut().flatten().zip(are_ready) {
        endpoint.conditions.get_or_insert_default().ready = Some(is_ready);
    }
    Arc::new(slice)
}

/// Changes the Service's endpoints as a rolling update does. `before` runs before each change.
async fn roll(rules: &mut Ruleset, before: impl Fn()) {
    let states = [
        [true, false],
        [true, true],
        [false, true],
        [true, false],
        [false, true],
    ]
    .map(pods);
    let kernel = Nft::default();
    for state in states.iter().cycle().take(CHANGES) {
        rules.set_slice("ns/web-1", None, Some(Arc::clone(state)));
        let change = rules.change().expect("a change");
        before();
        kernel.change(change).await.expect("the kernel takes the change");
    }
}

#[test]
fn no_connection_is_refused_while_endpoints_change() {
    let world = World::new();
    let servers = PODS.map(|pod| {
        let server = world.inside(pod, || TcpListener::bind("0.0.0.0:8080"));
        let server = server.expect("a socket");
        server.set_nonblocking(true).expect("set");
        server
    });
    let mut refused = Vec::new();
    for (from, target, affinity) in [
        (NODE, "10.96.0.5:80", "None"),
        (CLIENT, "10.200.77.11:30080", "None"),
        (PODS[0], "10.96.0.5:80", "ClientIP"),
    ] {
        let mut rules = Ruleset::new(ProxySettings {
            family: Family::V4,
            node_name: "n1".to_owned(),
            cluster_cidr: "10.244.0.0/16".parse().ok(),
            service_cidr: "10.96.0.0/16".parse().ok(),
            ..ProxySettings::default()
        });
        rules.set_service("ns/web", Some(service(affinity)));
        rules.set_slice("ns/web-1", None, Some(pods([false, true])));
        world.apply(&rules.full());
        let attempts = AtomicUsize::new(0);
        // The agent pauses between two changes. Here, the attempt in progress ends before the
        // next change begins.
        let next_attempt = || {
            let before = attempts.load(Ordering::SeqCst);
            while attempts.load(Ordering::SeqCst) == before {
                std::thread::yield_now();
            }
        };
        std::thread::scope(|scope| {
            let changes = scope.spawn(|| world.on_node(async || roll(&mut rules, next_attempt).await));
            let address = target.parse().expect("an address");
            world.inside(from, || {
                while !changes.is_finished() {
                    if let Err(error) = connect(address, &servers) {
                        refused.push(format!("{target} from {from}: {error}"));
                    }
                    attempts.fetch_add(1, Ordering::SeqCst);
                }
            });
        });
    }
    assert!(refused.is_empty(), "{} failed: {refused:?}", refused.len());
}
