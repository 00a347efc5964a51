//! Compares Trireme with etcd (the program that `ETCD` names, or the one in the path). Both run as separate processes,
//! and get the same load from the same client, in turns. Only the ratios are meaningful. Both keep their data on disk
//! and sync every acknowledged write.
//!
//! `cargo bench -p kvstore-server --bench etcd -- [OPTION…]`:
//! - `--members N`: the number of members in each cluster, 3 by default;
//! - `--only WORK` (repeatable), `--list`: select or list the workloads;
//! - `--ours` / `--theirs`: run only Trireme or only etcd, for profiling;
//! - `--scale PERCENT`: the length of each workload, 100 by default;
//! - `--rounds N`: how often each load is run on each side; the best of each is shown.
// Members run in real time, outside of any simulation.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

#[path = "etcd/contender.rs"]
mod contender;
#[path = "etcd/load.rs"]
mod load;
#[path = "etcd/member.rs"]
mod member;
#[path = "etcd/works.rs"]
mod works;

use contender::{Contender, Kind, Usage};
use load::Measured;
use works::{WORKS, Work};

/// The same allocator as in the `trireme` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

struct Options {
    members: usize,
    only: Vec<String>,
    kinds: Vec<Kind>,
    scale: usize,
    rounds: usize,
}

fn options() -> Options {
    let mut options = Options {
        members: 3,
        only: Vec::new(),
        kinds: vec![Kind::Etcd, Kind::Ours],
        scale: 100,
        rounds: 1,
    };
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().expect("the option has a value");
        match argument.as_str() {
            "--members" => options.members = value().parse().unwrap(),
            "--only" => options.only.push(value()),
            "--ours" => options.kinds = vec![Kind::Ours],
            "--theirs" => options.kinds = vec![Kind::Etcd],
            "--scale" => options.scale = value().parse().unwrap(),
            "--rounds" => options.rounds = value().parse().unwrap(),
            "--list" => {
                WORKS.iter().for_each(|work| println!("{}", work.name));
                std::process::exit(0);
            }
            // An argument that cargo adds.
            "--bench" => {}
            other => panic!("unknown option {other}"),
        }
    }
    options
}

fn main() {
    // The benchmark starts its own executable with this argument to run a Trireme member.
    if std::env::args().nth(1).as_deref() == Some(member::COMMAND) {
        return member::run();
    }
    let options = options();
    contender::leave_processors_to_members();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    println!(
        "{} member(s) each\n{:30}{:>11}{:>11}{:>7} | {:>26} | {:>26} | a request: µs, kB written, switches",
        options.members, "", "etcd /s", "ours /s", "ratio", "etcd p50 p99", "ours p50 p99"
    );
    for work in WORKS {
        if options.only.is_empty() || options.only.iter().any(|name| work.name.contains(name.as_str())) {
            runtime.block_on(compare(work, &options));
        }
    }
}

/// Runs one load on both stores in turns, each time on a new cluster.
async fn compare(work: &Work, options: &Options) {
    let mut best: Vec<Option<Measured>> = options.kinds.iter().map(|_| None).collect();
    let mut clusters = Vec::new();
    for kind in &options.kinds {
        clusters.push(Contender::start(*kind, options.members).await);
    }
    for cluster in &mut clusters {
        (work.prepare)(cluster, options.scale).await;
    }
    for _ in 0..options.rounds {
        for (cluster, best) in clusters.iter_mut().zip(&mut best) {
            let before = cluster.usage();
            let mut measured = (work.run)(cluster, options.scale).await;
            measured.usage = cluster.usage() - before;
            if best.as_ref().is_none_or(|best| best.rate < measured.rate) {
                *best = Some(measured);
            }
        }
    }
    let side = |kind: Kind| {
        let at = options.kinds.iter().position(|k| *k == kind)?;
        best[at].as_ref()
    };
    let (theirs, ours) = (side(Kind::Etcd), side(Kind::Ours));
    let rate = |m: Option<&Measured>| m.map_or_else(String::new, |m| format!("{:.0}", m.rate));
    let latency = |m: Option<&Measured>| {
        m.map_or_else(String::new, |m| {
            format!("{:.2?} {:.2?}", m.percentile(50), m.percentile(99))
        })
    };
    let usage = |m: Option<&Measured>| {
        m.map_or_else(String::new, |m| {
            let each = |total: f64| total / m.latencies.len().max(1) as f64;
            let Usage {
                processor,
                written,
                switches,
            } = m.usage;
            format!(
                "{:.0} {:.1} {:.1}",
                each(processor * 1e6),
                each(written / 1e3),
                each(switches)
            )
        })
    };
    let ratio = match (theirs, ours) {
        (Some(theirs), Some(ours)) => format!("{:.2}", ours.rate / theirs.rate),
        _ => String::new(),
    };
    println!(
        "{:30}{:>11}{:>11}{:>7} | {:>26} | {:>26} | {} : {}{}",
        work.name,
        rate(theirs),
        rate(ours),
        ratio,
        latency(theirs),
        latency(ours),
        usage(theirs),
        usage(ours),
        [theirs, ours]
            .into_iter()
            .flatten()
            .map(|m| m.note.as_str())
            .filter(|note| !note.is_empty())
            .map(|note| format!("  {note}"))
            .collect::<String>(),
    );
}
