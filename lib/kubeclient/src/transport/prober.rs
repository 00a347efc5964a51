//! Probes the API servers in the background, and moves a client to the nearest one that is ready.
//!
//! Each probe costs the server a TLS handshake, and a cluster has thousands of clients. So a healthy server
//! is probed rarely, and a failed server is probed with exponential backoff. A client that is one of many
//! sends no probes while all servers are slow.

use super::choice::Choice;
use super::connection::connect_http2;
use super::{Inner, PING, Transport};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The delay before the first probe, so that short-lived commands send no probes.
const INITIAL_DELAY: Duration = Duration::from_secs(5);
/// The interval between rounds of probing, and the shortest interval between probes of a failed server.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// The interval between rounds for a client that is one of many, until a server fails.
const LARGE_CLUSTER_PROBE_INTERVAL: Duration = Duration::from_secs(30);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// How often the round trip to a working server is measured.
/// Each client adds up to as much again, so that clients that have started together don't probe together.
const REMEASURE_INTERVAL: Duration = Duration::from_secs(600);
/// How much less often a client that is one of many measures a near server.
/// A distant one may only have been busy, and must soon get its share of the clients again.
const NEAR_SLOWDOWN: u32 = 6;
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);
/// The number of pings in a probe. The fastest one gives the round-trip time.
const PINGS: usize = 3;
/// The path of the readiness probe. It excludes the check `stored-objects`, because an unreadable object
/// affects all servers alike.
const READY: &str = "/readyz?exclude=stored-objects";

/// Probes the servers until the client is dropped.
pub(super) async fn run(transport: Weak<Inner>) {
    // For each server, the time of its last probe and the delay between probes while it is marked as failed.
    let mut probes: BTreeMap<String, (Instant, Duration)> = BTreeMap::new();
    let mut remeasure_interval = None;
    let mut is_first = true;
    sleep(INITIAL_DELAY).await;
    while let Some(transport) = transport.upgrade().map(Transport) {
        let remeasure_interval =
            *remeasure_interval.get_or_insert_with(|| transport.0.env.random.jitter(REMEASURE_INTERVAL, 1.0));
        transport.end_outdated_watches();
        let servers = transport.0.handle.servers().current();
        let is_one_of_many = transport.0.handle.active().is_one_of_many;
        // Clients that have started or suffered together probe after a random time.
        let defers =
            is_one_of_many && (is_first || transport.are_all_late() || transport.slow_handshake().is_some());
        is_first = false;
        if servers.len() > 1 && !defers {
            probes.retain(|server, _| servers.contains(server));
            let due = servers.iter().filter(|server| {
                probes.get(*server).is_none_or(|(at, pause)| {
                    let slowdown = slowdown(&transport.choice(), server, is_one_of_many);
                    at.elapsed() >= slowdown.map_or(*pause, |factor| remeasure_interval * factor)
                })
            });
            let results = join_all(due.map(|server| async {
                let probed = timeout(PROBE_TIMEOUT, probe(&transport, server)).await;
                (server.clone(), probed.ok().flatten())
            }))
            .await;
            for (server, _) in &results {
                let recent = probes
                    .get(server)
                    .filter(|(at, _)| at.elapsed() < MAX_BACKOFF * 2);
                let pause = recent.map_or(PROBE_INTERVAL, |(_, pause)| (*pause * 2).min(MAX_BACKOFF));
                probes.insert(server.clone(), (Instant::now(), pause));
            }
            if !results.is_empty() {
                transport.choice().probed(&servers, results);
            }
            let preferred = transport.choice().preferred(&servers);
            if let Some(preferred) = preferred {
                transport.move_to(&preferred);
            }
        }
        let has_suspect =
            servers.len() > 1 && servers.iter().any(|server| transport.choice().is_suspect(server));
        let rest = if defers {
            Some(
                transport
                    .0
                    .env
                    .random
                    .jitter(LARGE_CLUSTER_PROBE_INTERVAL / 10, 9.0),
            )
        } else {
            (is_one_of_many && !has_suspect).then_some(LARGE_CLUSTER_PROBE_INTERVAL)
        };
        let suspected = Arc::clone(&transport.0.suspected);
        drop(transport);
        match rest {
            Some(rest) => timeout(rest, suspected.notified()).await.unwrap_or(()),
            None => sleep(PROBE_INTERVAL).await,
        }
    }
}

/// Returns how many intervals lie between the measurements of a server, or `None` if it has failed.
fn slowdown(choice: &Choice, server: &str, is_one_of_many: bool) -> Option<u32> {
    let is_rare = is_one_of_many && choice.is_near(server);
    (!choice.is_suspect(server)).then_some(if is_rare { NEAR_SLOWDOWN } else { 1 })
}

/// Returns the round-trip time to a server if it is ready.
/// A server that denies this client access to `/readyz` counts as ready.
async fn probe(transport: &Transport, server: &str) -> Option<Duration> {
    let settings = transport.0.handle.newest().await;
    let connection = connect_http2(&transport.0.env, server, &settings).await.ok()?;
    let get = |path| connection.send(transport.request_for(path, &connection));
    if get(READY).await.ok()?.status().is_server_error() {
        return None;
    }
    let mut shortest = Duration::MAX;
    for _ in 0..PINGS {
        let sent_at = Instant::now();
        get(PING).await.ok()?;
        shortest = shortest.min(sent_at.elapsed());
    }
    Some(shortest)
}

#[cfg(test)]
mod tests {
    use super::{Choice, Duration, NEAR_SLOWDOWN, slowdown};

    #[test]
    fn only_the_near_and_working_servers_of_a_large_cluster_are_measured_rarely() {
        let names = ["near", "far", "failed"];
        let servers = names.map(str::to_owned);
        let round_trips = [1, 80, 1].map(|millis| Some(Duration::from_millis(millis)));
        let mut choice = Choice::new(1);
        choice.probed(&servers, servers.iter().cloned().zip(round_trips).collect());
        choice.suspect("failed");
        for (is_one_of_many, near) in [(true, NEAR_SLOWDOWN), (false, 1)] {
            let factors = names.map(|name| slowdown(&choice, name, is_one_of_many));
            assert_eq!(factors, [Some(near), Some(1), None]);
        }
    }
}
