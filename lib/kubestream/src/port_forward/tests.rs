//! Tests of port forwarding between a client and a pod.

use super::{PortsError, over_channels, over_spdy, parse_ports};
use crate::Subprotocol;
use crate::spdy::{Headers, Role, Session};
use crate::testing::{Client, received, send, sockets};
use parking_lot::Mutex;
use std::future::{Ready, ready};
use std::io;
use std::time::Duration;
use support::BoxedIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

/// Returns the pod's end of a connection, and a dialer for a pod that accepts this one connection
/// on port 8080.
fn pod() -> (DuplexStream, impl Fn(u16) -> Ready<io::Result<BoxedIo>>) {
    let (near, far) = tokio::io::duplex(1024);
    let near = Mutex::new(Some(Box::new(near) as BoxedIo));
    let dial = move |port| {
        let accepted = near.lock().take_if(|_| port == 8080);
        ready(accepted.ok_or_else(|| io::ErrorKind::ConnectionRefused.into()))
    };
    (far, dial)
}

async fn channels(ports: &[u16]) -> (Client, DuplexStream) {
    let (client, server) = sockets().await;
    let (pod, dial) = pod();
    let subprotocol = Subprotocol::from_name("v4.channel.k8s.io");
    tokio::spawn(over_channels(server, subprotocol, ports.to_vec(), dial));
    (client, pod)
}

async fn length(mut pod: DuplexStream) -> usize {
    pod.read_to_end(&mut Vec::new()).await.expect("the input")
}

#[tokio::test(start_paused = true)]
async fn each_port_has_two_channels_that_begin_with_its_number() {
    let (mut client, mut pod) = channels(&[81, 8080]).await;
    send(&mut client, 0, b"lost").await;
    send(&mut client, 2, b"?").await;
    assert_eq!(pod.read_u8().await.expect("a request"), b'?');
    pod.write_all(b"!").await.expect("sent");
    drop(pod);
    let refused =
        b"error forwarding port 81: failed to connect to localhost:81 inside the pod: connection refused";
    let expected = [
        (0, &[81, 0][..]),
        (1, &[81, 0]),
        (2, &[0x90, 0x1f]),
        (3, &[0x90, 0x1f]),
        (1, refused),
        (2, b"!"),
    ];
    assert_eq!(
        received(&mut client).await,
        expected.map(|(channel, data)| (channel, data.to_vec()))
    );
}

#[tokio::test(start_paused = true)]
async fn the_pod_gets_the_input_of_a_websocket_client_that_is_gone() {
    let (mut client, mut pod) = channels(&[8080]).await;
    send(&mut client, 0, &[7; 500_000]).await;
    drop(client);
    pod.write_all(&[1; 100_000]).await.expect("sent");
    assert_eq!(length(pod).await, 500_000);
}

#[tokio::test(start_paused = true)]
async fn the_pod_gets_the_input_of_a_spdy_client_that_is_gone() {
    let (near, far) = tokio::io::duplex(1 << 20);
    let (mut pod, dial) = pod();
    tokio::spawn(over_spdy(Box::new(far), dial));
    let mut session = Session::start(Box::new(near), Role::Client).expect("a session");
    let headers = |kind| Headers::new(&[("streamType", kind), ("port", "8080"), ("requestID", "0")]);
    session.open(headers("error")).await.expect("a stream");
    let data = session.open(headers("data")).await.expect("a stream");
    data.writer().send(&[7; 500_000]).await.expect("sent");
    // Paused time only advances when all tasks are idle, so the data has then left the client.
    tokio::time::sleep(Duration::from_millis(1)).await;
    drop(session);
    pod.write_all(&[1; 100_000]).await.expect("sent");
    assert_eq!(length(pod).await, 500_000);
}

#[test]
fn ports_are_lists_of_numbers() {
    let parse =
        |values: &[&str]| parse_ports(&values.iter().map(|&value| value.to_owned()).collect::<Vec<_>>());
    assert_eq!(parse(&["80,443", "53"]), Ok(vec![80, 443, 53]));
    assert_eq!(parse(&[]), Err(PortsError::Missing));
    assert_eq!(parse(&[""]), Err(PortsError::Empty));
    assert_eq!(parse(&["80,0"]), Err(PortsError::Zero("80,0".to_owned())));
    assert_eq!(parse(&["65536"]), Err(PortsError::Number("65536".to_owned())));
    assert_eq!(parse(&["1"; 129]), Err(PortsError::TooMany));
}
