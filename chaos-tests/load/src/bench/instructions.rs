//! Counts the instructions of an API server for single requests, with valgrind's callgrind.
//! Unlike times, these counts hardly depend on the machine or its load, so they have budgets.

use crate::bench::clients::{DEPLOYMENTS, METADATA, TABLE, deployment};
use crate::bench::objects;
use crate::bench::workers::Rows;
use crate::client::{APPLY, Client, MERGE, PROTOBUF, STRATEGIC};
use crate::plane::{PORT, Parts, Plane};
use crate::programs::Setup;
use crate::statistics::figures;
use anyhow::{Context as _, ensure};
use clap::Args;
use http::Method;
use results::Round;
use serde::Serialize;
use serde_json::json;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use test_harness::nonblocking::output;
use tokio::process::Command;

/// The server starts faster without instrumentation.
const CALLGRIND: &str = "valgrind --tool=callgrind --instr-atstart=no --callgrind-out-file=callgrind";
const FIGURE: &str = "millions";
const NAMESPACE: &str = "bench";
const PODS: &str = "/api/v1/namespaces/bench/pods";
/// The first requests of each kind fill caches, and aren't counted.
const WARM_UP: usize = 20;
/// The second cheapest batch of a kind counts. The server's periodic work adds instructions to some batches,
/// and the correction for idle work can take too many from a slow one. Periodic work can span several batches
/// in a row, so the kinds take turns.
const BATCHES: usize = 5;
/// The length of a batch without requests.
const IDLE: Duration = Duration::from_secs(4);

#[derive(Args, Serialize)]
#[group(skip)]
pub struct Options {
    /// The requests in each of the five batches of a kind.
    #[arg(long, default_value = "40")]
    requests: NonZeroUsize,
    /// Keep the profiles of the last batches in this directory, for `callgrind_annotate`.
    /// They need a build with symbols.
    #[arg(long, value_name = "DIRECTORY")]
    #[serde(skip)]
    profiles: Option<PathBuf>,
}

#[derive(Clone, Copy)]
enum Request {
    Create,
    Bind,
    PatchStatus,
    AddLabel,
    Get,
    /// An empty ConfigMap shows the cost that every write has.
    CreateEmpty,
    /// A get in protobuf, of a version that hasn't been transcoded yet.
    GetProtobuf,
    /// A list of the first pods in this form.
    List(&'static str),
    /// An apply of a Deployment in this version.
    Apply(u32),
}

/// Each pod gets the requests in this order. Each has its row, and its budget in millions of instructions for
/// the package on x86-64. A budget is about a tenth above the last measurement: lower it after a gain.
const REQUESTS: [(Request, &str, f64); 13] = [
    (Request::Create, "create", 1.30),
    (Request::Bind, "bind", 0.76),
    (Request::PatchStatus, "patch-status", 0.88),
    (Request::AddLabel, "add-label", 0.83),
    (Request::Get, "get", 0.35),
    (Request::CreateEmpty, "create-empty", 0.43),
    (Request::GetProtobuf, "get-protobuf", 0.5),
    (Request::List(PROTOBUF), "list-protobuf", 0.96),
    (Request::List(METADATA), "list-metadata", 0.8),
    (Request::List(TABLE), "list-table", 2.42),
    (Request::Apply(1), "apply-new", 1.57),
    (Request::Apply(1), "apply-unchanged", 1.26),
    (Request::Apply(2), "apply-one-field", 1.61),
];

pub async fn round(setup: &Setup<'_>, options: &Options) -> anyhow::Result<Rows> {
    let installed = output(Command::new("valgrind").arg("--version")).await;
    installed.context("this benchmark needs Debian's package valgrind")?;
    let plane = Plane::start_under(CALLGRIND, setup, Parts::Api, PORT, &[]).await?;
    let connection = plane.account().await?.connect().await?;
    objects::create_namespace(&connection, NAMESPACE).await?;
    for (request, ..) in REQUESTS {
        request.send(&connection, 0..WARM_UP).await?;
    }
    let mut counter = Counter::start(&plane, options).await?;
    let mut idle = [0.0; BATCHES];
    for per_second in &mut idle {
        tokio::time::sleep(IDLE).await;
        let (millions, seconds) = counter.take("idle").await?;
        *per_second = millions / seconds;
    }
    // A busy machine needs longer for the requests, and the server's timers fire more often meanwhile.
    let idle_per_second = median(idle);
    let count = options.requests.get();
    let mut costs = [[0.0_f64; BATCHES]; REQUESTS.len()];
    for batch in 0..BATCHES {
        let first = WARM_UP + batch * count;
        for ((request, row, _), batches) in REQUESTS.into_iter().zip(&mut costs) {
            request.send(&connection, first..first + count).await?;
            let (millions, seconds) = counter.take(row).await?;
            batches[batch] = (millions - idle_per_second * seconds) / count as f64;
        }
    }
    let mut rows = Rows::new();
    for ((_, row, _), mut batches) in REQUESTS.into_iter().zip(costs) {
        batches.sort_by(f64::total_cmp);
        rows.push((row.to_owned(), figures([(FIGURE, batches[1])])));
    }
    rows.push(("idle-second".to_owned(), figures([(FIGURE, idle_per_second)])));
    Ok(rows)
}

fn median(mut batches: [f64; BATCHES]) -> f64 {
    batches.sort_by(f64::total_cmp);
    batches[BATCHES / 2]
}

/// Fails if a request of the measured build has exceeded its budget in any round. A baseline has no budgets.
pub fn check_budgets(rounds: &[Round]) -> anyhow::Result<()> {
    let mut exceeded = Vec::new();
    for (_, row, budget) in REQUESTS {
        let own = rounds.iter().filter(|round| round.side == 0 && round.row == row);
        let counts = own.filter_map(|round| round.figures.get(FIGURE).copied());
        let most = counts
            .reduce(f64::max)
            .with_context(|| format!("`{row}` has no count"))?;
        if most > budget {
            exceeded.push(format!("`{row}` took {most:.2} million instructions of {budget}"));
        }
    }
    ensure!(exceeded.is_empty(), "over budget: {}", exceeded.join("; "));
    Ok(())
}

impl Request {
    /// Sends this request for each of the `objects` in turn, and waits until the watch cache has
    /// their changes.
    async fn send(self, connection: &Client, objects: Range<usize>) -> anyhow::Result<()> {
        const CONFIG_MAPS: &str = "/api/v1/namespaces/bench/configmaps";
        for number in objects {
            let name = format!("pod-{number:06}");
            let path = format!("{PODS}/{name}");
            let metadata = json!({"name": name});
            match self {
                Self::Create => {
                    let pod = objects::pod(&name, NAMESPACE, "");
                    connection.post(PODS, pod.to_string()).await?;
                }
                Self::Bind => {
                    let binding =
                        json!({"metadata": metadata, "target": {"name": objects::node_name(number)}});
                    connection
                        .post(&format!("{path}/binding"), binding.to_string())
                        .await?;
                }
                Self::PatchStatus => {
                    let status = objects::running(number, "running");
                    connection
                        .patch(&format!("{path}/status"), STRATEGIC, status)
                        .await?;
                }
                Self::AddLabel => {
                    let label = json!({"metadata": {"labels": {"added": "yes"}}});
                    connection.patch(&path, MERGE, label.to_string()).await?;
                }
                Self::Get => drop(connection.get(&path).await?),
                Self::GetProtobuf => drop(
                    connection
                        .call(Method::GET, &path, PROTOBUF, String::new())
                        .await?,
                ),
                Self::List(accept) => {
                    let page = format!("{PODS}?limit={WARM_UP}");
                    connection.call(Method::GET, &page, accept, String::new()).await?;
                }
                Self::Apply(version) => {
                    let path = format!("{DEPLOYMENTS}/{name}?fieldManager=git");
                    connection
                        .patch(&path, APPLY, deployment(&name, version).to_string())
                        .await?;
                }
                Self::CreateEmpty => {
                    let empty = json!({"metadata": metadata});
                    connection.post(CONFIG_MAPS, empty.to_string()).await?;
                }
            }
        }
        let collection = match self {
            Self::CreateEmpty => CONFIG_MAPS,
            Self::Apply(_) => DEPLOYMENTS,
            _ => PODS,
        };
        let nothing = format!("{collection}?fieldSelector=metadata.name%3Dabsent");
        connection.get(&nothing).await.map(drop)
    }
}

/// Controls the callgrind that runs a plane's API server.
struct Counter<'a> {
    plane: &'a Plane,
    options: &'a Options,
    dumps: usize,
    since: Instant,
}

impl<'a> Counter<'a> {
    async fn start(plane: &'a Plane, options: &'a Options) -> anyhow::Result<Self> {
        let mut counter = Self {
            plane,
            options,
            dumps: 0,
            since: Instant::now(),
        };
        counter.tell(&["instrumentation", "on"]).await?;
        counter.since = Instant::now();
        Ok(counter)
    }

    /// Returns the millions of instructions and the seconds since the last call.
    async fn take(&mut self, name: &str) -> anyhow::Result<(f64, f64)> {
        self.tell(&["dump"]).await?;
        let seconds = std::mem::replace(&mut self.since, Instant::now()).elapsed();
        self.dumps += 1;
        let dump = self.plane.path(&format!("callgrind.{}", self.dumps));
        let profile = std::fs::read_to_string(&dump);
        let profile = profile.with_context(|| format!("failed to read {}", dump.display()))?;
        if let Some(directory) = &self.options.profiles {
            std::fs::create_dir_all(directory)?;
            std::fs::write(directory.join(format!("{name}.callgrind")), &profile)?;
        }
        let total = profile
            .lines()
            .rev()
            .find_map(|line| line.strip_prefix("totals: "));
        let total: f64 = total.context("callgrind's profile has no total")?.parse()?;
        Ok((total / 1e6, seconds.as_secs_f64()))
    }

    async fn tell(&self, words: &[&str]) -> anyhow::Result<()> {
        // The API server starts after its store.
        let pid = self.plane.servers.pids().pop().context("no API server runs")?;
        output(Command::new("vgdb").arg(format!("--pid={pid}")).args(words))
            .await
            .map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_measured_build_must_keep_every_budget() {
        let round = |row: &str, side, millions| Round {
            row: row.to_owned(),
            side,
            figures: figures([(FIGURE, millions)]),
        };
        let mut rounds = Vec::from(REQUESTS.map(|(_, row, budget)| round(row, 0, budget)));
        rounds.push(round("bind", 1, 99.0));
        check_budgets(&rounds).unwrap();
        assert!(check_budgets(&rounds[1..]).is_err(), "a row is missing");
        rounds.push(round("bind", 0, 99.0));
        let error = check_budgets(&rounds).unwrap_err().to_string();
        assert!(
            error.contains("`bind` took 99.00") && !error.contains("create"),
            "{error}"
        );
    }
}
