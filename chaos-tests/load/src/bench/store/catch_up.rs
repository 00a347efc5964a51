//! One of three members is down while the store is filled.
//! It then catches up over a narrow link, while clients write.

use super::requests::{self, Kv};
use crate::bench::workers::{Length, Rows, Worker, drive};
use crate::client::Client;
use crate::metrics::Metrics;
use crate::process::{Memory, cpu_seconds, memory_mib};
use crate::programs::{Setup, url};
use crate::statistics::figures;
use anyhow::Context as _;
use bytes::Bytes;
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{PutRequest, RangeRequest, TxnRequest};
use serde::Serialize;
use std::cell::Cell;
use std::num::NonZeroU32;
use std::time::Duration;
use test_harness::Daemons;
use test_harness::nonblocking::output;
use tokio::process::Command;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::transport::Channel;

const PORTS: [u16; 3] = [2379, 2381, 2383];
const LATE: u16 = PORTS[2];
const VALUE_BYTES: usize = 4_000;
/// The puts of a transaction that fills the store.
const BATCH: usize = 16;
/// The number of different values. They repeat too rarely to be compressed.
const VALUES: usize = 1_024;
/// The writes during the measurement are like the renewals of this many nodes' Leases.
const NODES: u32 = 5_000;
const LEASE_BYTES: usize = 500;
const WRITES_IN_FLIGHT: usize = 256;

#[derive(Args, Serialize)]
#[group(skip)]
pub struct Options {
    /// The size of all values, which don't compress.
    #[arg(long, default_value_t = 1_000)]
    megabytes: usize,
    /// The rate of the link to the member, in Mbit/s.
    #[arg(long, default_value = "100")]
    megabits: NonZeroU32,
    /// The writes in each second while the member catches up.
    #[arg(long, default_value = "500")]
    writes: NonZeroU32,
    /// The run fails if the member hasn't caught up after this time.
    #[arg(long, default_value_t = 600)]
    seconds: u64,
}

pub async fn round(setup: &Setup<'_>, options: &Options) -> anyhow::Result<Rows> {
    let mut servers = Daemons::temporary(setup.directory)?;
    setup.side.spawn_store(&mut servers, &PORTS)?;
    for port in PORTS {
        servers
            .ready(async || revision(&mut connect(port)?, false).await)
            .await?;
    }
    servers.kill();
    for port in &PORTS[..2] {
        setup.side.spawn_member(&mut servers, &PORTS, *port)?;
    }
    let kv = connect(PORTS[0])?;
    servers
        .ready(async || revision(&mut kv.clone(), false).await)
        .await?;
    let values = (0..VALUES).map(|_| requests::put(Bytes::new(), VALUE_BYTES).value);
    let filler = Filler {
        kv: kv.clone(),
        values: values.collect(),
    };
    let batches = (options.megabytes * 1_000_000).div_ceil(VALUE_BYTES * BATCH);
    drive(vec![filler; 4], Length::Operations(batches)).await?;

    narrow_link(options.megabits).await?;
    let cpu_before = cpu_seconds(&servers.pids())?;
    let begun = Instant::now();
    setup.side.spawn_member(&mut servers, &PORTS, LATE)?;
    let written = Cell::new(0);
    tokio::select! {
        failed = write(&kv, options.writes, &written) => failed?,
        level = timeout(Duration::from_secs(options.seconds), level(&mut servers, kv.clone())) => {
            level.context("the member hasn't caught up")??;
        }
    }
    let seconds = begun.elapsed().as_secs_f64();
    let pids = servers.pids();
    let measured = figures([
        ("seconds", seconds),
        ("snapshots", snapshots().await?),
        ("sent_mb", sent_bytes().await? / 1e6),
        ("writes_per_second", f64::from(written.get()) / seconds),
        ("cpu_seconds", cpu_seconds(&pids)? - cpu_before),
        ("others_peak_mib", memory_mib(&pids[..2], Memory::Peak)?),
        ("receiver_peak_mib", memory_mib(&pids[2..], Memory::Peak)?),
    ]);
    tc("qdisc delete dev lo root").await?;
    Ok(vec![("catch-up".to_owned(), measured)])
}

#[derive(Clone)]
struct Filler {
    kv: Kv,
    values: Vec<Bytes>,
}

impl Worker for Filler {
    async fn operate(&mut self, number: usize) -> anyhow::Result<()> {
        let put = |number: usize| {
            requests::operation(Request::RequestPut(PutRequest {
                // As in a cluster, the order of the keys isn't that of the writes.
                key: format!("object/{:016x}", number.reverse_bits()).into(),
                value: self.values[number % VALUES].clone(),
                ..PutRequest::default()
            }))
        };
        let success = (number * BATCH..).take(BATCH).map(put).collect();
        self.kv
            .txn(TxnRequest {
                success,
                ..TxnRequest::default()
            })
            .await?;
        Ok(())
    }
}

fn connect(port: u16) -> anyhow::Result<Kv> {
    Ok(requests::kv(&Channel::from_shared(url(port))?.connect_lazy()))
}

async fn revision(kv: &mut Kv, serializable: bool) -> anyhow::Result<i64> {
    let request = RangeRequest {
        serializable,
        ..requests::get("absent".into())
    };
    let header = kv.range(request).await?.into_inner().header;
    Ok(header.context("a response has no header")?.revision)
}

/// Writes at a fixed rate until a write fails.
async fn write(kv: &Kv, rate: NonZeroU32, written: &Cell<u32>) -> anyhow::Result<()> {
    let begun = Instant::now();
    let renew = async |number: u32| {
        sleep_until(begun + Duration::from_secs(number.into()) / rate.get()).await;
        let key = format!("lease/{}", number % NODES);
        kv.clone().put(requests::put(key.into(), LEASE_BYTES)).await?;
        written.set(written.get() + 1);
        Ok(())
    };
    let numbers = futures::stream::iter(0..).map(Ok);
    numbers.try_for_each_concurrent(WRITES_IN_FLIGHT, renew).await
}

/// Returns when the late member is less than a second behind.
async fn level(servers: &mut Daemons, mut other: Kv) -> anyhow::Result<()> {
    let mut late = connect(LATE)?;
    loop {
        let ahead = revision(&mut other, false).await?;
        sleep(Duration::from_secs(1)).await;
        servers.check()?;
        let reached = timeout(Duration::from_millis(500), revision(&mut late, true)).await;
        if matches!(reached, Ok(Ok(reached)) if reached >= ahead) {
            return Ok(());
        }
    }
}

/// The number of snapshots that the late member has begun to receive, from etcd's metrics.
async fn snapshots() -> anyhow::Result<f64> {
    let metrics = Metrics::scrape(&Client::plain(&format!("127.0.0.1:{LATE}"))?).await?;
    // A counter is missing until its first snapshot, so another metric shows that these are a store's.
    metrics.sum("etcd_server_has_leader")?;
    let count = |outcome| metrics.sum(&format!("etcd_network_snapshot_receive_{outcome}"));
    Ok(count("success").unwrap_or(0.0) + count("failures").unwrap_or(0.0))
}

/// Limits the packets to the late member's peer port, with a queue of 20 ms and two of loopback's
/// largest packets.
async fn narrow_link(megabits: NonZeroU32) -> anyhow::Result<()> {
    let queue = u64::from(megabits.get()) * 2_500 + (132 << 10);
    let port = LATE + 1;
    tc("qdisc add dev lo root handle 1: htb").await?;
    tc(&format!(
        "class add dev lo parent 1: classid 1:1 htb rate {megabits}mbit burst 128k cburst 128k"
    ))
    .await?;
    tc(&format!("qdisc add dev lo parent 1:1 bfifo limit {queue}")).await?;
    tc(&format!(
        "filter add dev lo parent 1: protocol ip u32 match ip dport {port} 0xffff flowid 1:1"
    ))
    .await?;
    Ok(())
}

async fn sent_bytes() -> anyhow::Result<f64> {
    let shown = tc("-s class show dev lo").await?;
    let mut words = shown.split_whitespace().skip_while(|word| *word != "Sent");
    Ok(words.nth(1).context("tc shows no count of bytes")?.parse()?)
}

async fn tc(arguments: &str) -> anyhow::Result<String> {
    output(Command::new("tc").args(arguments.split(' '))).await
}
