//! Compares this store with etcd when members are far apart and disks are slow.
//! Both use their default settings.
//!
//! `cargo bench -p kvstore-server --bench distance -- [OPTION…]` prints a table.
//! `TRIREME` and `ETCD` name the programs; otherwise they are taken from the path. Slow syncs need `strace`.
//! - `--members N,…`, `--round-trips MS,…`, `--syncs MS,…`: the cells of the table;
//! - `--kills N`: how often the leader is killed in each cell.
// Members run in real time, outside of any simulation.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

#[path = "distance/cluster.rs"]
mod cluster;
#[path = "distance/link.rs"]
mod link;

use cluster::{Cell, Cluster};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use std::time::{Duration, Instant};

/// The number of writes whose latency is measured.
const WRITES: usize = 9;
/// The interval between write attempts after the leader is killed.
/// An attempt doesn't wait for the previous one.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(25);
/// The timeout of each step. A store that exceeds it is reported as not working.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

struct Figures {
    latency: Duration,
    /// The failover times, sorted.
    failovers: Vec<Duration>,
    needless_elections: u64,
}

#[tokio::main]
async fn main() {
    let mut members = vec![3, 5];
    let mut round_trips = vec![0, 20, 80, 150, 300];
    let mut syncs = vec![0, 50, 200];
    let mut kills = 3;
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        let mut numbers = || -> Vec<u64> {
            let list = arguments.next().expect("the option has a value");
            list.split(',')
                .map(|number| number.parse().expect("a number"))
                .collect()
        };
        match argument.as_str() {
            "--members" => members = numbers(),
            "--round-trips" => round_trips = numbers(),
            "--syncs" => syncs = numbers(),
            "--kills" => kills = numbers()[0].max(1),
            // An argument that cargo adds.
            "--bench" => {}
            other => panic!("unknown option {other}"),
        }
    }
    let program = |variable, default: &str| std::env::var(variable).unwrap_or_else(|_| default.to_owned());
    let etcd = [program("ETCD", "etcd")];
    let ours = [program("TRIREME", "trireme"), "kvstore".to_owned()];
    println!("Each cell reads \"etcd : Trireme\".\n");
    println!(
        "| members | round trip, ms | sync, ms | write, ms | failover, s | slowest failover, s | needless elections |"
    );
    println!("|---|---|---|---|---|---|---|");
    for &members in &members {
        for &round_trip in &round_trips {
            for &sync in &syncs {
                let cell = Cell {
                    members: members as usize,
                    round_trip: Duration::from_millis(round_trip),
                    sync: Duration::from_millis(sync),
                };
                let both = tokio::join!(measure(&etcd, cell, kills), measure(&ours, cell, kills));
                let column = |show: fn(&Figures) -> String| {
                    let side = |figures: &Option<Figures>| figures.as_ref().map_or("failed".to_owned(), show);
                    format!("{} : {}", side(&both.0), side(&both.1))
                };
                println!(
                    "| {members} | {round_trip} | {sync} | {} | {} | {} | {} |",
                    column(|figures| figures.latency.as_millis().to_string()),
                    column(|figures| format!("{:.2}", median(&figures.failovers).as_secs_f64())),
                    column(|figures| format!("{:.2}", figures.failovers.last().unwrap().as_secs_f64())),
                    column(|figures| figures.needless_elections.to_string()),
                );
            }
        }
    }
}

fn median(sorted: &[Duration]) -> Duration {
    sorted[sorted.len() / 2]
}

/// Measures one store with the settings of one table cell.
/// Returns `None` if the store doesn't work with them.
async fn measure(program: &[String], cell: Cell, kills: u64) -> Option<Figures> {
    let mut cluster = Cluster::start(program, cell).await;
    let (leader, first_term) = tokio::time::timeout(STEP_TIMEOUT, cluster.settled()).await.ok()?;
    let mut latencies = Vec::new();
    for _ in 0..WRITES {
        let begun = Instant::now();
        while !cluster.put(leader).await {
            (begun.elapsed() < STEP_TIMEOUT).then_some(())?;
        }
        latencies.push(begun.elapsed());
    }
    let mut failovers = Vec::new();
    let mut settled = tokio::time::timeout(STEP_TIMEOUT, cluster.settled()).await.ok()?;
    for _ in 0..kills {
        let (leader, _) = settled;
        cluster.kill(leader);
        let killed = Instant::now();
        tokio::time::timeout(STEP_TIMEOUT, first_write(&cluster, leader))
            .await
            .ok()?;
        failovers.push(killed.elapsed());
        cluster.start_member(leader);
        settled = tokio::time::timeout(STEP_TIMEOUT, cluster.settled()).await.ok()?;
    }
    latencies.sort_unstable();
    failovers.sort_unstable();
    Some(Figures {
        latency: median(&latencies),
        failovers,
        needless_elections: (settled.1 - first_term).saturating_sub(kills),
    })
}

/// Returns when a write through one of the members other than `dead` is acknowledged.
async fn first_write(cluster: &Cluster, dead: usize) {
    let mut attempts = FuturesUnordered::new();
    let mut pace = tokio::time::interval(ATTEMPT_INTERVAL);
    loop {
        tokio::select! {
            Some(written) = attempts.next() => if written { return },
            _ = pace.tick() => {
                attempts.extend(cluster.members().filter(|member| *member != dead).map(|member| cluster.put(member)));
            }
        }
    }
}
