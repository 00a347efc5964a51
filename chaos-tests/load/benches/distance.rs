//! Compares Trireme's store with etcd when members are far apart and disks are slow.
//! Both use their default settings, and run at the same time. Slow syncs need `strace`.
// Members run in real time, outside of any simulation.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

#[path = "distance/cluster.rs"]
mod cluster;
#[path = "distance/link.rs"]
mod link;

use anyhow::Context as _;
use clap::Parser;
use cluster::{Cell, Cluster};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use results::{Figures, Results, Round, Side};
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The number of writes whose latency is measured.
const WRITES: usize = 9;
/// The number of leases that one stream renews.
const LEASES: usize = 2_000;
/// How many of them are granted at once.
const GRANTS_IN_FLIGHT: usize = 500;
/// The renewals are counted for at most this long.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between write attempts after the leader is killed.
/// An attempt doesn't wait for the previous one.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(25);
/// The timeout of each step.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Parser)]
struct Options {
    /// Trireme's program
    #[arg(long, env = "TRIREME", default_value = "trireme")]
    binary: String,
    #[arg(long, env = "ETCD", default_value = "etcd")]
    etcd: String,
    #[arg(long, value_delimiter = ',', default_value = "3,5")]
    members: Vec<usize>,
    /// Round trips between members, in milliseconds
    #[arg(long, value_delimiter = ',', default_value = "0,20,80,150,300")]
    round_trips: Vec<u64>,
    /// Durations of a sync, in milliseconds
    #[arg(long, value_delimiter = ',', default_value = "0,50,200")]
    syncs: Vec<u64>,
    /// How often the leader is killed in each cell
    #[arg(long, default_value = "3")]
    kills: NonZeroU64,
    /// A file for all measured values
    #[arg(long)]
    results: Option<PathBuf>,
    /// Cargo adds this flag.
    #[arg(long = "bench", hide = true)]
    _bench: bool,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let options = Options::parse();
    let kills = options.kills.get();
    let peer = Side {
        name: "etcd".to_owned(),
        version: results::version_of(options.etcd.as_ref())?,
    };
    let mut results = Results::begin(
        vec![Side::trireme(options.binary.as_ref())?, peer],
        serde_json::json!({"benchmark": "distance", "kills": kills, "writes": WRITES, "leases": LEASES}),
    )?;
    println!("{}", results.origin());
    let ours = [options.binary, "kvstore".to_owned()];
    let etcd = [options.etcd];
    for &members in &options.members {
        for &round_trip in &options.round_trips {
            for &sync in &options.syncs {
                let cell = Cell {
                    members,
                    round_trip: Duration::from_millis(round_trip),
                    sync: Duration::from_millis(sync),
                };
                let row = format!("{members}, {round_trip} ms, {sync} ms");
                let both = tokio::join!(measure(&ours, cell, kills), measure(&etcd, cell, kills));
                for (side, rounds) in [both.0, both.1].into_iter().enumerate() {
                    let rounds =
                        rounds.with_context(|| format!("{} timed out with {row}", results.sides[side]))?;
                    results.rounds.extend(rounds.into_iter().map(|figures| Round {
                        row: row.clone(),
                        side,
                        figures,
                    }));
                }
                let medians = [
                    "write_ms",
                    "failover_seconds",
                    "needless_elections",
                    "leader_renewals_per_second",
                    "follower_renewals_per_second",
                ]
                .map(|figure| format!("{figure} {}", results.medians(&row, figure).unwrap_or_default()));
                println!("{row}: {}", medians.join(", "));
            }
        }
    }
    options.results.map_or(Ok(()), |path| results.write(&path))
}

/// Measures one store with the settings of one cell. Each write and each failover is a round, and the last
/// round has the totals. Returns `None` if a step times out.
async fn measure(program: &[String], cell: Cell, kills: u64) -> Option<Vec<Figures>> {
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
    let seconds = |time: &Duration| time.as_millis() as f64 / 1e3;
    let single = |name: &str, value| Figures::from([(name.to_owned(), value)]);
    let writes = latencies
        .iter()
        .map(|time| single("write_ms", time.as_micros() as f64 / 1e3));
    let mut rounds: Vec<_> = writes.into_iter().collect();
    rounds.extend(
        failovers
            .iter()
            .map(|time| single("failover_seconds", seconds(time))),
    );
    let needless = (settled.1 - first_term).saturating_sub(kills);
    // Leases come last, so that they don't weigh on the failovers.
    let renewals = tokio::time::timeout(STEP_TIMEOUT, renewal_rates(&cluster, settled.0));
    rounds.push(renewals.await.ok()?);
    rounds.push(Figures::from([
        (
            "slowest_failover_seconds".to_owned(),
            seconds(failovers.iter().max()?),
        ),
        ("needless_elections".to_owned(), needless as f64),
    ]));
    Some(rounds)
}

/// How many leases one stream renews in a second, at the leader and at a follower.
async fn renewal_rates(cluster: &Cluster, leader: usize) -> Figures {
    let grants = futures::stream::repeat_with(|| cluster.grant(leader)).buffer_unordered(GRANTS_IN_FLIGHT);
    let leases: Vec<i64> = grants.filter_map(std::future::ready).take(LEASES).collect().await;
    let follower = (leader + 1) % cluster.members().len();
    let mut figures = Figures::new();
    for (role, member) in [("leader", leader), ("follower", follower)] {
        let begun = Instant::now();
        let renewed = cluster.renew(member, &leases, RENEWAL_TIMEOUT).await;
        let rate = renewed as f64 / begun.elapsed().as_secs_f64();
        figures.insert(format!("{role}_renewals_per_second"), rate.round());
    }
    figures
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
