//! `cargo xtask bench`: measures Trireme against etcd and Kubernetes, or against another build.
//!
//! - The client sends the same requests to both sides.
//! - Every round starts new servers, and only one side runs at a time.
//! - A failed request or a missing event fails the run, so that no figure counts errors as work.

mod api;
mod bound_pods;
mod clients;
mod cluster;
mod footprint;
mod instructions;
mod meter;
mod objects;
mod scheduler;
mod store;
mod workers;

use crate::bench::workers::Rows;
use crate::programs::{Programs, Setup, existing};
use anyhow::{Context as _, bail, ensure};
use clap::{Parser, Subcommand};
use results::{Results, Round};
use serde::Serialize;
use std::num::NonZeroUsize;
use std::path::PathBuf;

/// Measures a build of Trireme, alone or in turns with a peer. Needs root.
#[derive(Parser)]
pub struct Options {
    #[command(subcommand)]
    benchmark: Benchmark,
    /// The build of trireme to measure; required.
    #[arg(long, global = true, value_name = "FILE", value_parser = existing)]
    binary: Option<PathBuf>,
    /// Another build of trireme as the peer.
    #[arg(long, global = true, value_name = "FILE", value_parser = existing, conflicts_with_all = ["etcd", "kube_apiserver"])]
    baseline: Option<PathBuf>,
    /// etcd as the peer, or as the store of kube-apiserver.
    #[arg(long, global = true, value_name = "FILE", value_parser = existing)]
    etcd: Option<PathBuf>,
    /// kube-apiserver as the peer. kube-scheduler and kube-controller-manager are taken from its directory.
    #[arg(long, global = true, value_name = "FILE", value_parser = existing, requires = "etcd")]
    kube_apiserver: Option<PathBuf>,
    /// How often each side is measured.
    #[arg(long, global = true, default_value = "3")]
    rounds: NonZeroUsize,
    /// Where servers keep their data during a round. It should be on a disk.
    #[arg(long, global = true, default_value = "/var/tmp")]
    directory: PathBuf,
    /// Write every round to this file, such as docs/results/store.json.
    #[arg(long, global = true, value_name = "FILE")]
    results: Option<PathBuf>,
}

#[derive(Subcommand, Serialize)]
#[serde(tag = "benchmark", rename_all = "kebab-case")]
enum Benchmark {
    /// Requests to the store.
    Store(store::Options),
    /// A store member that catches up over a narrow link, while clients write. Needs tc.
    CatchUp(store::catch_up::Options),
    /// Requests to an API server without controllers.
    Api(api::Options),
    /// The requests of client-go, kubectl and GitOps tools to such an API server.
    Clients(clients::Options),
    /// The instructions of such an API server for single requests. Fails above their budgets. Needs valgrind.
    Instructions(instructions::Options),
    /// Pods that are created and bound.
    Scheduler(scheduler::Options),
    /// A whole control plane as it grows. The client plays the nodes.
    Cluster(cluster::Options),
    /// The start and the idle cost of a local cluster.
    Footprint(footprint::Options),
}

impl Options {
    pub async fn run(&self) -> anyhow::Result<()> {
        let results = self.measure().await?;
        print_summary(&results);
        self.results.iter().try_for_each(|path| results.write(path))?;
        match self.benchmark {
            Benchmark::Instructions(_) => instructions::check_budgets(&results.rounds),
            _ => Ok(()),
        }
    }

    async fn measure(&self) -> anyhow::Result<Results> {
        let trireme = self.binary.as_ref().context("--binary is required")?;
        let mut sides = vec![Programs::Trireme(trireme.clone())];
        sides.extend(self.peer()?);
        self.require_components()?;
        let mut parameters = serde_json::to_value(&self.benchmark)?;
        parameters["rounds"] = self.rounds.get().into();
        let described = sides.iter().map(Programs::describe).collect::<Result<_, _>>()?;
        let mut results = Results::begin(described, parameters)?;
        for (round, side) in turns(self.rounds.get(), sides.len()) {
            let turn = format!("round {}: {}", round + 1, results.sides[side]);
            eprintln!("{turn}");
            let setup = Setup {
                side: &sides[side],
                trireme,
                stock: self.kube_apiserver.as_deref(),
                directory: &self.directory,
            };
            let rows = self.benchmark.round(&setup).await;
            for (row, figures) in rows.with_context(|| format!("failed in {turn}"))? {
                eprintln!("  {row}: {figures:?}");
                ensure!(
                    figures.values().all(|value| value.is_finite()),
                    "`{row}` did no work in {turn}"
                );
                results.rounds.push(Round { row, side, figures });
            }
        }
        Ok(results)
    }

    /// Fails before the first round if a program is missing that must be next to kube-apiserver.
    fn require_components(&self) -> anyhow::Result<()> {
        let (server, names): (_, &[&str]) = match (&self.kube_apiserver, &self.benchmark) {
            (Some(server), Benchmark::Scheduler(_)) => (server, &["kube-scheduler"]),
            (Some(server), Benchmark::Cluster(_)) => (server, &["kube-scheduler", "kube-controller-manager"]),
            _ => return Ok(()),
        };
        for path in names.iter().map(|name| server.with_file_name(name)) {
            std::fs::metadata(&path).with_context(|| format!("failed to find {}", path.display()))?;
        }
        Ok(())
    }

    fn peer(&self) -> anyhow::Result<Option<Programs>> {
        let Some(etcd) = self.etcd.clone() else {
            return Ok(self.baseline.clone().map(Programs::Trireme));
        };
        let kube_apiserver = match self.benchmark {
            Benchmark::Store(_) => None,
            // etcd's followers fetch entries over connections of their own, which the narrow link would miss.
            Benchmark::CatchUp(_) => bail!("the peer of `catch-up` can only be a --baseline"),
            Benchmark::Footprint(_) => bail!("the peer of `footprint` can only be a --baseline"),
            Benchmark::Instructions(_) => bail!("the peer of `instructions` can only be a --baseline"),
            _ => Some(
                self.kube_apiserver
                    .clone()
                    .context("--etcd needs --kube-apiserver here")?,
            ),
        };
        Ok(Some(Programs::Upstream { etcd, kube_apiserver }))
    }
}

impl Benchmark {
    async fn round(&self, setup: &Setup<'_>) -> anyhow::Result<Rows> {
        match self {
            Self::Store(options) => store::round(setup, options).await,
            Self::CatchUp(options) => store::catch_up::round(setup, options).await,
            Self::Api(options) => api::round(setup, options).await,
            Self::Clients(options) => clients::round(setup, options).await,
            Self::Instructions(options) => instructions::round(setup, options).await,
            Self::Scheduler(options) => scheduler::round(setup, options).await,
            Self::Cluster(options) => cluster::round(setup, options).await,
            Self::Footprint(options) => footprint::round(setup, options).await,
        }
    }
}

/// Returns rounds and sides in the order A B B A, so that a steady drift of the machine favours neither side.
fn turns(rounds: usize, sides: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..rounds).flat_map(move |round| (0..sides).map(move |turn| (round, (round + turn) % sides)))
}

fn print_summary(results: &Results) {
    println!(
        "{}\n\n| | figure | median | ratio |\n|---|---|---|---|",
        results.origin()
    );
    for row in results.rows() {
        let first = results.rounds.iter().find(|round| round.row == row);
        for figure in first.into_iter().flat_map(|round| round.figures.keys()) {
            let medians = results.medians(row, figure).unwrap_or_default();
            let ratio = results.ratio(row, figure).unwrap_or_default();
            println!("| {row} | {figure} | {medians} | {ratio} |");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sides_take_turns_to_go_first() {
        assert!(turns(2, 2).eq([(0, 0), (0, 1), (1, 1), (1, 0)]));
        assert!(turns(2, 1).eq([(0, 0), (1, 0)]));
    }

    #[test]
    fn a_peer_is_complete_and_fits_the_benchmark() {
        for (line, is_valid) in [
            ("bench store --etcd /", true),
            ("bench cluster --etcd / --kube-apiserver /", true),
            ("bench footprint --baseline /", true),
            ("bench store --etcd / --baseline /", false),
            ("bench api --etcd /", false),
            ("bench scheduler --kube-apiserver /", false),
            ("bench footprint --etcd /", false),
        ] {
            let options = Options::try_parse_from(line.split(' '));
            assert_eq!(
                options.is_ok_and(|options| options.peer().is_ok()),
                is_valid,
                "{line}"
            );
        }
    }
}
