//! Measures round-trip times between store members from their metrics.

use super::{Overview, StoreMember};
use crate::access::Access;
use futures::future::join_all;
use kubeclient::Credentials;
use serde::Serialize;
use std::time::Duration;
use tokio::time::sleep;
use trireme_config::api;
use trireme_config::pki::{Holder, Pki};
use trireme_host::files;

const METRIC: &str = "etcd_network_peer_round_trip_time_seconds";
/// Time between two scrapes. The metric is cumulative, so only the difference between scrapes shows the
/// current latency.
const SCRAPE_INTERVAL: Duration = Duration::from_millis(400);
/// How many scrape intervals to wait until each pair of members has a new sample.
/// Members take one every second.
const WINDOWS: usize = 6;

#[derive(Debug, Serialize)]
pub struct RoundTrip {
    /// The names of two members.
    pub between: [String; 2],
    /// The round-trip time in milliseconds, or `None` if it is unknown.
    pub ms: Option<f64>,
}

/// Returns one measurement for each pair of healthy members. Returns none without direct access to the store.
pub(super) async fn measure(access: &Access, overview: &Overview) -> Vec<RoundTrip> {
    let members: Vec<&StoreMember> = overview.store.iter().filter(|member| member.healthy).collect();
    if access.stores.is_empty() || members.len() < 2 {
        return Vec::new();
    }
    let clients: Vec<_> = members.iter().map(|member| client(access, member).ok()).collect();
    let scrape_all = || join_all(clients.iter().map(|client| scrape(client.as_ref())));
    let first = scrape_all().await;
    let mut pairs = Vec::new();
    for _ in 0..WINDOWS {
        sleep(SCRAPE_INTERVAL).await;
        let later = scrape_all().await;
        let one_way =
            |from: usize, to: usize| mean_ms(first[from].as_ref()?, later[from].as_ref()?, &members[to].id);
        let all = (0..members.len()).flat_map(|a| (a + 1..members.len()).map(move |b| (a, b)));
        pairs = all
            .map(|(a, b)| RoundTrip {
                between: [members[a].name.clone(), members[b].name.clone()],
                ms: one_way(a, b).into_iter().chain(one_way(b, a)).reduce(f64::min),
            })
            .collect::<Vec<_>>();
        if pairs.iter().all(|pair| pair.ms.is_some()) || later.contains(&None) {
            break;
        }
    }
    pairs
}

fn client(access: &Access, member: &StoreMember) -> anyhow::Result<kube::Client> {
    let Some(pki) = access.keys.as_deref().map(Pki::new) else {
        anyhow::bail!("the store's keys aren't on this machine");
    };
    api::client(
        &access.env,
        std::slice::from_ref(&member.endpoint),
        &files::read(&pki.store_ca_file())?,
        Credentials::Certificate(pki.identity(Holder::StoreClient)?),
    )
}

async fn scrape(client: Option<&kube::Client>) -> Option<String> {
    api::get(client?, "/metrics").await.ok()
}

/// Returns the mean round-trip time to member `id` between two scrapes, or `None` if there was no new sample.
pub(super) fn mean_ms(first: &str, later: &str, id: &str) -> Option<f64> {
    let growth = |part: &str| {
        let series = format!("{METRIC}_{part}{{To=\"{id}\"}} ");
        let value = |text: &str| {
            text.lines()
                .find_map(|line| line.strip_prefix(&series)?.parse::<f64>().ok())
        };
        Some(value(later)? - value(first).unwrap_or(0.0))
    };
    let count = growth("count").filter(|count| *count > 0.0)?;
    Some((growth("sum")? / count * 10_000.0).round() / 10.0)
}
