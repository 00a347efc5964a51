//! Loads for the members of a store, through the etcd v3 API. Values are random, so they don't compress.

pub mod catch_up;
mod mixed;
mod requests;

use crate::bench::meter::Meter;
use crate::bench::workers::{Events, Length, Rows, Worker, drive};
use crate::process::{Memory, memory_mib};
use crate::programs::{Setup, url};
use crate::statistics::figures;
use anyhow::{Context as _, ensure};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{RangeRequest, StatusRequest, TxnRequest};
use requests::{Kv, PAGE};
use results::Figures;
use serde::Serialize;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Instant;
use test_harness::Daemons;
use tonic::transport::Channel;

const PREFIX: &str = "bench/";
const RANGE: usize = 10_000;
/// The puts of a transaction that fills the store. etcd allows 128.
const BATCH: usize = 100;

#[derive(Args, Serialize)]
#[group(skip)]
pub struct Options {
    /// The loads, in this order.
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "get,range,page,put-one,put,mixed,watch"
    )]
    loads: Vec<Load>,
    /// The length of each load.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// The members of the store.
    #[arg(long, default_value = "3")]
    members: NonZeroU8,
    /// The clients of put, get and mixed.
    #[arg(long, default_value = "100")]
    clients: NonZeroUsize,
    /// Connections that the clients or watchers share. They go to the members in turn.
    #[arg(long, default_value = "10")]
    connections: NonZeroUsize,
    /// The keys that are written before the first load.
    #[arg(long, default_value = "10000")]
    keys: NonZeroUsize,
    /// The size of their values.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u16).range(8..=8192))]
    value_bytes: u16,
    /// The watchers of the load watch.
    #[arg(long, default_value = "1000")]
    watchers: NonZeroUsize,
}

/// Reads come first. Otherwise the side that writes faster would have more versions to read past.
#[derive(Clone, Copy, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Load {
    /// Kill all members, and start them again.
    Restart,
    /// Linearizable reads of random keys.
    Get,
    /// Four clients read the first 10,000 keys.
    Range,
    /// Eight clients read the first 500 keys, with the count of all.
    Page,
    /// One client overwrites random keys at the leader.
    PutOne,
    /// All clients overwrite random keys.
    Put,
    /// The writes, reads, lists and watches of API servers.
    Mixed,
    /// One client writes to a prefix with many watchers. An operation is a delivered event.
    Watch,
}

pub async fn round(setup: &Setup<'_>, options: &Options) -> anyhow::Result<Rows> {
    let mut store = Store {
        options,
        servers: Daemons::temporary(setup.directory)?,
        channels: Vec::new(),
    };
    store.start(setup).await?;
    let batches = Length::Operations(options.keys.get().div_ceil(BATCH));
    drive(store.workers(Operation::Fill, 4), batches).await?;
    let clients = options.clients.get();
    let mut rows = Rows::new();
    for load in &options.loads {
        let (row, measured) = match load {
            Load::Restart => ("restart", store.restart(setup).await),
            Load::Get => ("get", store.repeat(Operation::Get, clients).await),
            Load::Range => ("range", store.repeat(Operation::First(RANGE), 4).await),
            Load::Page => ("page", store.repeat(Operation::First(PAGE), 8).await),
            Load::PutOne => ("put-one", store.repeat(Operation::Put, 1).await),
            Load::Put => ("put", store.repeat(Operation::Put, clients).await),
            Load::Mixed => ("mixed", mixed::measure(&store).await),
            Load::Watch => ("watch", store.watch().await),
        };
        rows.push((
            row.to_owned(),
            measured.with_context(|| format!("failed to measure `{row}`"))?,
        ));
    }
    Ok(rows)
}

struct Store<'a> {
    options: &'a Options,
    servers: Daemons,
    /// The first goes to the leader, so that no figure depends on who won the election.
    channels: Vec<Channel>,
}

impl Store<'_> {
    /// Starts the members, and waits until each has answered a linearizable read.
    async fn start(&mut self, setup: &Setup<'_>) -> anyhow::Result<()> {
        let members = 0..u16::from(self.options.members.get());
        let ports: Vec<_> = members.map(|member| 2379 + 2 * member).collect();
        setup.side.spawn_store(&mut self.servers, &ports)?;
        let leader = self.servers.ready(async || leader(&ports).await).await?;
        self.channels.clear();
        for port in ports
            .iter()
            .cycle()
            .skip(leader)
            .take(self.options.connections.get())
        {
            self.channels.push(connect(*port).await?);
        }
        Ok(())
    }

    async fn restart(&mut self, setup: &Setup<'_>) -> anyhow::Result<Figures> {
        let resident = memory_mib(&self.servers.pids(), Memory::Resident)?;
        self.servers.kill();
        let killed = Instant::now();
        self.start(setup).await?;
        Ok(figures([
            ("seconds", killed.elapsed().as_secs_f64()),
            ("before_mib", resident),
        ]))
    }

    async fn repeat(&self, operation: Operation, clients: usize) -> anyhow::Result<Figures> {
        let meter = Meter::start(&self.servers)?;
        meter.stop(drive(self.workers(operation, clients), self.length()).await?)
    }

    async fn watch(&self) -> anyhow::Result<Figures> {
        let watchers = self.options.watchers.get();
        let mut events = Events::default();
        for (index, channel) in self.channels.iter().enumerate().take(watchers) {
            let share = (watchers - index).div_ceil(self.channels.len());
            requests::open_watches(channel, vec![requests::watch(PREFIX); share], &mut events).await?;
        }
        let meter = Meter::start(&self.servers)?;
        let writes = drive(self.workers(Operation::Put, 1), self.length()).await?;
        meter.stop(events.take(writes.len() * watchers).await?)
    }

    fn length(&self) -> Length {
        Length::Seconds(self.options.seconds)
    }

    fn workers(&self, operation: Operation, count: usize) -> impl Iterator<Item = Repeater> {
        self.channels
            .iter()
            .cycle()
            .take(count)
            .map(move |channel| Repeater {
                operation,
                kv: requests::kv(channel),
                keys: self.options.keys.get(),
                value_bytes: self.options.value_bytes.into(),
            })
    }
}

async fn connect(port: u16) -> anyhow::Result<Channel> {
    Ok(Channel::from_shared(url(port))?.connect().await?)
}

/// Reads from every member, and returns the index of the leader.
async fn leader(ports: &[u16]) -> anyhow::Result<usize> {
    let mut leader = None;
    for (index, port) in ports.iter().enumerate() {
        let channel = connect(*port).await?;
        requests::kv(&channel).range(requests::get(key(0))).await?;
        let status = MaintenanceClient::new(channel)
            .status(StatusRequest {})
            .await?
            .into_inner();
        if status
            .header
            .is_some_and(|header| header.member_id == status.leader)
        {
            leader = Some(index);
        }
    }
    leader.context("no member leads")
}

#[derive(Clone, Copy)]
enum Operation {
    Fill,
    Put,
    Get,
    First(usize),
}

struct Repeater {
    operation: Operation,
    kv: Kv,
    keys: usize,
    value_bytes: usize,
}

impl Worker for Repeater {
    async fn operate(&mut self, number: usize) -> anyhow::Result<()> {
        let any = key(rand::random_range(0..self.keys));
        match self.operation {
            Operation::Fill => {
                let puts = (number * BATCH..self.keys)
                    .take(BATCH)
                    .map(|index| requests::put(key(index), self.value_bytes));
                let success = puts.map(Request::RequestPut).map(requests::operation).collect();
                self.kv
                    .txn(TxnRequest {
                        success,
                        ..TxnRequest::default()
                    })
                    .await?;
            }
            Operation::Put => {
                self.kv.put(requests::put(any, self.value_bytes)).await?;
            }
            Operation::Get => self.read(requests::get(any), 1).await?,
            Operation::First(limit) => {
                self.read(requests::first(PREFIX, limit), limit.min(self.keys))
                    .await?
            }
        }
        Ok(())
    }
}

impl Repeater {
    async fn read(&mut self, request: RangeRequest, expected: usize) -> anyhow::Result<()> {
        let found = self.kv.range(request).await?.into_inner().kvs.len();
        ensure!(
            found == expected,
            "a read returned {found} keys instead of {expected}"
        );
        Ok(())
    }
}

/// Returns a key of 32 bytes.
fn key(index: usize) -> Bytes {
    format!("{PREFIX}{index:026}").into()
}
