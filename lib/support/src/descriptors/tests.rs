use super::{Accepted, Descriptors, ShareUsed, Slot, Traffic};
use crate::BoxedIo;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead as _, AsyncReadExt as _, AsyncWrite as _, DuplexStream, ReadBuf, duplex};

/// This leaves 32 descriptors to clients, of which 24 to tenants, and 4 to peers.
const LIMIT: u64 = 64;

struct Connection {
    client: DuplexStream,
    server: BoxedIo,
    slot: Slot,
}

fn connect(budget: &Descriptors, host: u8, traffic: Traffic) -> Connection {
    let (client, server) = duplex(1024);
    let remote = SocketAddr::from(([10, 0, 0, host], 1));
    let Accepted { stream, slot, .. } = budget.admit(Box::new(server), remote, traffic);
    Connection {
        client,
        server: stream,
        slot,
    }
}

fn flood(budget: &Descriptors, host: u8, traffic: Traffic) -> Vec<Connection> {
    (0..100).map(|_| connect(budget, host, traffic)).collect()
}

/// Counts the connections whose client sees no end of the stream.
fn open<'a>(connections: impl IntoIterator<Item = &'a mut Connection>) -> usize {
    let mut cx = Context::from_waker(Waker::noop());
    let is_open = |connection: &mut Connection| {
        let read = Pin::new(&mut connection.client).poll_read(&mut cx, &mut ReadBuf::new(&mut [0]));
        usize::from(read.is_pending())
    };
    connections.into_iter().map(is_open).sum()
}

#[test]
fn a_flood_costs_neither_peers_nor_other_clients_a_connection() {
    let budget = Descriptors::with_limit(LIMIT);
    let mut peer = connect(&budget, 1, Traffic::Peers);
    let mut neighbour = connect(&budget, 1, Traffic::Clients);
    let mut leaked = flood(&budget, 1, Traffic::Clients);
    let mut later_peer = connect(&budget, 1, Traffic::Peers);
    let mut later_client = connect(&budget, 2, Traffic::Clients);
    leaked.extend(flood(&budget, 1, Traffic::Clients));
    assert_eq!(
        open([&mut peer, &mut neighbour, &mut later_peer, &mut later_client]),
        4
    );
    assert_eq!(open(&mut leaked), 30);
}

#[test]
fn a_connection_that_is_used_outlasts_the_silent_ones_of_its_address() {
    let budget = Descriptors::with_limit(LIMIT);
    let mut leaked = flood(&budget, 1, Traffic::Clients);
    let mut used = connect(&budget, 1, Traffic::Clients);
    for _ in 0..100 {
        leaked.push(connect(&budget, 1, Traffic::Clients));
        let written = Pin::new(&mut used.server).poll_write(&mut Context::from_waker(Waker::noop()), &[1]);
        std::assert_matches!(written, Poll::Ready(Ok(1)));
    }
    assert_eq!(open(&mut leaked), 31);
}

#[test]
fn each_kind_of_traffic_stays_within_its_part() {
    for (traffic, kept) in [
        (Traffic::Clients, 32),
        (Traffic::Relayed, 16),
        (Traffic::Peers, 4),
    ] {
        let budget = Descriptors::with_limit(LIMIT);
        // The second round shows that dropped connections have given their descriptors back.
        for host in [1, 2] {
            assert_eq!(open(&mut flood(&budget, host, traffic)), kept, "{traffic:?}");
        }
    }
}

#[test]
fn strangers_from_many_addresses_displace_no_known_client() {
    let budget = Descriptors::with_limit(LIMIT);
    let mut known = [(); 20].map(|()| connect(&budget, 1, Traffic::Clients));
    for connection in &known {
        connection
            .slot
            .assign_to_tenant(&format!("{:?}", connection.slot.id))
            .unwrap();
    }
    let mut strangers: Vec<_> = (2..200)
        .map(|host| connect(&budget, host, Traffic::Clients))
        .collect();
    assert_eq!((open(&mut known), open(&mut strangers)), (20, 12));
}

#[test]
fn a_known_client_that_leaks_makes_way_for_a_tenant() {
    let budget = Descriptors::with_limit(LIMIT);
    let leak = || {
        let connection = connect(&budget, 1, Traffic::Clients);
        connection.slot.assign_to_client("admin");
        connection
    };
    let mut leaked: Vec<_> = (0..100).map(|_| leak()).collect();
    let mut tenant = connect(&budget, 1, Traffic::Clients);
    leaked.push(leak());
    assert_eq!(tenant.slot.assign_to_tenant("ann"), Ok(()));
    leaked.extend((0..100).map(|_| leak()));
    assert_eq!((open([&mut tenant]), open(&mut leaked)), (1, 31));
}

#[test]
fn proxied_requests_count_against_the_share_of_their_tenant() {
    let budget = Descriptors::with_limit(LIMIT);
    let [ann, more, bob] = [1, 2, 3].map(|host| connect(&budget, host, Traffic::Clients));
    ann.slot.assign_to_tenant("ann").unwrap();
    let sessions: Vec<_> = std::iter::from_fn(|| ann.slot.extend().ok()).collect();
    assert_eq!(sessions.len(), 14);
    assert_eq!(more.slot.assign_to_tenant("ann"), Err(ShareUsed));
    assert_eq!(bob.slot.assign_to_tenant("bob"), Ok(()));
    drop(sessions);
    assert_eq!(more.slot.assign_to_tenant("ann"), Ok(()));
}

#[tokio::test]
async fn the_task_of_a_displaced_connection_is_woken() {
    let budget = Descriptors::with_limit(2);
    let Connection {
        client: _client,
        mut server,
        ..
    } = connect(&budget, 1, Traffic::Clients);
    let reading = crate::spawn(async move { server.read_u8().await });
    tokio::task::yield_now().await;
    let _newer = connect(&budget, 2, Traffic::Clients);
    assert_eq!(
        reading.await.unwrap().unwrap_err().kind(),
        ErrorKind::ConnectionAborted
    );
}
