//! Watches like those of node agents: each watch selects the pods of one node.

use super::server::{Measured, Server};
use super::works::{NODES, PODS, pod_path};
use http::Method;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

const CHANGES: usize = 1_000;
const PAUSE: Duration = Duration::from_millis(10);
const LATEST: Duration = Duration::from_secs(30);
/// A label that contains the time at which the change was sent.
const SENT: &str = "bench-sent";

/// Measures the time from sending each pod update until its event arrives at the one watch that selects the pod.
pub async fn changes(server: &Server, round: usize, pods: usize) -> Measured {
    let start = Instant::now();
    // The pods may have labels of earlier runs.
    let run = format!("{}-{round}", std::process::id());
    let (seen, mut arrivals) = mpsc::channel(CHANGES);
    let mut watches = Vec::new();
    for node in 0..NODES {
        let path = format!("{PODS}?watch=true&resourceVersion=0&fieldSelector=spec.nodeName%3Dnode-{node}");
        let mut connection = server.connect().await;
        let request = server.request(Method::GET, &path, String::new());
        let response = connection.send_request(request).await.unwrap();
        assert!(response.status().is_success());
        let follow = follow(response.into_body(), start, run.clone(), seen.clone());
        watches.push(tokio::spawn(async move {
            follow.await;
            drop(connection);
        }));
    }
    drop(seen);
    // The pause lets the initial events arrive.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let began = Instant::now();
    let mut ticks = tokio::time::interval(PAUSE);
    let mut connections = Vec::new();
    for _ in 0..8 {
        connections.push(Some(server.connect().await));
    }
    let (done, mut idle) = mpsc::channel(connections.len());
    for connection in &mut connections {
        done.send(connection.take().unwrap()).await.unwrap();
    }
    for number in 0..CHANGES {
        ticks.tick().await;
        let mut connection = idle.recv().await.unwrap();
        let sent = format!("{run}-{}", start.elapsed().as_micros());
        let body = json!({"metadata": {"labels": {SENT: sent}}}).to_string();
        let request = server.request(Method::PATCH, &pod_path(number % pods), body);
        let done = done.clone();
        tokio::spawn(async move {
            super::server::exchange(&mut connection, request).await;
            drop(done.send(connection).await);
        });
    }
    let mut latencies = Vec::new();
    while latencies.len() < CHANGES {
        let latency = tokio::time::timeout(LATEST, arrivals.recv()).await;
        latencies.push(latency.expect("every change arrives").unwrap());
    }
    let elapsed = began.elapsed();
    for watch in watches {
        watch.abort();
    }
    Measured {
        latencies,
        elapsed,
        processor_ms: 0.0,
    }
}

/// Reports the latency of each change of this run when it arrives.
async fn follow(mut body: Incoming, start: Instant, run: String, seen: mpsc::Sender<Duration>) {
    let mark = format!("\"{SENT}\":\"{run}-");
    let mut line = Vec::new();
    while let Some(Ok(frame)) = body.frame().await {
        let Ok(data) = frame.into_data() else { continue };
        for piece in data.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                let text = String::from_utf8_lossy(&line);
                let sent = text
                    .split_once(&mark)
                    .and_then(|(_, rest)| rest.split('"').next());
                if let Some(sent) = sent {
                    let sent = Duration::from_micros(sent.parse().unwrap());
                    if seen.send(start.elapsed().saturating_sub(sent)).await.is_err() {
                        return;
                    }
                }
                line.clear();
            }
        }
    }
}
