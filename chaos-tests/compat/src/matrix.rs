//! Runs applications through faults, on Trireme and on Kubernetes, and compares what their clients see.

mod cluster;
mod faults;
mod figures;
mod placement;
mod traffic;
mod verdict;

use crate::run::Run;
use anyhow::{Context as _, ensure};
use chaos_load::existing;
use clap::Args;
use clap::builder::PossibleValuesParser;
use cluster::{Cluster, Distribution};
use faults::{FAULTS, Fault};
use results::{Figures, Results, Round};
use serde_json::json;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};
use traffic::Traffic;

/// How long the cluster may take to recover from a fault.
const RECOVERY: Duration = Duration::from_secs(120);

#[derive(Args, Clone)]
pub struct Options {
    #[command(flatten)]
    run: Run,
    /// The reference: a directory with etcd, coredns, kubelet, kube-proxy and the three servers of Kubernetes
    #[arg(long, value_name = "DIRECTORY", value_parser = existing)]
    kubernetes: Option<PathBuf>,
    /// Instead, take the reference's figures from the results of an earlier run on this machine
    #[arg(long, value_name = "FILE", value_parser = existing, conflicts_with = "kubernetes")]
    reference: Option<PathBuf>,
    /// Run only these faults
    #[arg(long, value_name = "FAULTS", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(FAULTS.iter().map(|fault| fault.name)))]
    only: Vec<String>,
}

/// Dropping the future ends the run at its next pause, which removes the machines.
pub async fn run(options: &Options) -> anyhow::Result<()> {
    let (_running, stop) = channel();
    let options = options.clone();
    tokio::task::spawn_blocking(move || compare(&options, &Timer(stop))).await?
}

struct Timer(Receiver<()>);

impl Timer {
    fn pause(&self, seconds: u64) -> anyhow::Result<()> {
        let outcome = self.0.recv_timeout(Duration::from_secs(seconds));
        ensure!(outcome == Err(RecvTimeoutError::Timeout), "interrupted");
        Ok(())
    }
}

fn compare(options: &Options, timer: &Timer) -> anyhow::Result<()> {
    // Two runs would disturb each other's figures, and give their cgroups the same names.
    let lock = File::create("/run/trireme-matrix.lock")?;
    lock.try_lock().context("another run is under way")?;
    let is_chosen =
        |fault: &&Fault| options.only.is_empty() || options.only.iter().any(|name| name == fault.name);
    let faults: Vec<_> = FAULTS.iter().filter(is_chosen).collect();
    let mut distributions = vec![Distribution::Trireme(&options.run.binary)];
    distributions.extend(options.kubernetes.as_deref().map(Distribution::Kubernetes));
    let sides = distributions.iter().map(|distribution| distribution.describe());
    let mut results = Results::begin(sides.collect::<Result<_, _>>()?, json!({"only": options.only}))?;
    if let Some(file) = &options.reference {
        let earlier = Results::read(file)?;
        let side = earlier.sides.into_iter().nth(1);
        results
            .sides
            .push(side.context("those results have no reference")?);
        results
            .rounds
            .extend(earlier.rounds.into_iter().filter(|round| round.side == 1));
        results.parameters["reference_date"] = earlier.date.into();
    }
    let directory = options.run.create_directory("matrix")?;
    for (side, distribution) in distributions.into_iter().enumerate().rev() {
        let mut healthy = None;
        for fault in &faults {
            timer.pause(0)?;
            println!("{}: {}", results.sides[side], fault.row);
            let logs = directory.join(format!("{}-{}", distribution.name(), fault.name));
            let mut cluster = healthy
                .take()
                .map_or_else(|| Cluster::create(distribution, &directory), Ok)?;
            match measure(&mut cluster, fault, timer, &logs) {
                Ok(figures) => {
                    print!("{}", figures::summary(&figures));
                    let row = fault.row.to_owned();
                    results.rounds.push(Round { row, side, figures });
                    results.write(&directory.join("matrix.json"))?;
                    healthy = placement::settled_pods(&cluster).is_ok().then_some(cluster);
                }
                Err(error) => println!("  failed to measure the fault: {error:#}"),
            }
        }
    }
    let is_whole = options.only.is_empty() && results.rounds.len() == 2 * FAULTS.len();
    options.run.record("matrix", &results, &directory, is_whole)?;
    verdict::check(&results, &faults)
}

fn measure(cluster: &mut Cluster, fault: &Fault, timer: &Timer, logs: &Path) -> anyhow::Result<Figures> {
    placement::prepare(cluster, fault.hits_leader())?;
    let traffic = Traffic::start(cluster, fault.takes_machine())?;
    test_harness::wait::until("no request fails", || traffic.check_quiet(traffic.began))?;
    for volume in cluster::VOLUMES {
        cluster.take_writes(volume)?;
    }
    let began = Instant::now();
    let background = fault.begin(cluster)?;
    timer.pause(fault.seconds)?;
    drop(background);
    fault.end(cluster)?;
    let ended = Instant::now();
    // A node that returns can still do harm, so the quiet counts only once the cluster has settled.
    let mut unsettled = ended;
    while ended.elapsed() < RECOVERY && traffic.check_quiet(unsettled).is_err() {
        timer.pause(2)?;
        if placement::settled_pods(cluster).is_err() {
            unsettled = Instant::now();
        }
    }
    let requests = traffic.stop(began);
    let failed: Vec<_> = requests
        .iter()
        .filter(|request| request.outcome.is_err())
        .collect();
    let lines: String = failed.iter().map(|request| format!("{request:?}\n")).collect();
    std::fs::write(logs.with_extension("failures"), lines)?;
    ensure!(
        !(fault.takes_machine() && failed.is_empty()),
        "the fault had no effect"
    );
    let mut figures = figures::from_requests(&requests);
    for volume in cluster::VOLUMES {
        let count = figures::overlapping_writes(&cluster.take_writes(volume)?)?;
        figures.insert(format!("{volume}_overlapping_writes"), count as f64);
    }
    Ok(figures)
}
