//! Lets the Python package `nodediff` compare the agent with a kubelet, and records its figures.

use crate::run::Run;
use anyhow::{Context as _, ensure};
use chaos_load::existing;
use clap::Args;
use results::{Results, Side, version_of};
use serde_json::json;
use std::num::NonZeroU16;
use std::path::PathBuf;
use tokio::process::Command;

#[derive(Args)]
pub struct Options {
    #[command(flatten)]
    run: Run,
    /// The reference [default: its recorded results]
    #[arg(long, value_name = "FILE", value_parser = existing, requires = "kube_proxy")]
    kubelet: Option<PathBuf>,
    /// The reference's service proxy
    #[arg(long, value_name = "FILE", value_parser = existing, requires = "kubelet")]
    kube_proxy: Option<PathBuf>,
    /// Run only the scenarios with such a name
    #[arg(long, value_name = "REGEX")]
    only: Option<String>,
    /// Replace the kubelet's recorded results
    #[arg(long, requires = "kubelet")]
    record: bool,
    /// Run no scenarios, but measure the time, CPU and memory that 100 pods take
    #[arg(long, requires = "kubelet", conflicts_with_all = ["only", "record"])]
    cost: bool,
    /// Instead of pods, measure the first sync and a change with this many Services of 15 endpoints
    #[arg(long, value_name = "COUNT", requires = "cost")]
    services: Option<NonZeroU16>,
}

pub async fn run(options: &Options) -> anyhow::Result<()> {
    let (task, name) = match (options.cost, options.services) {
        (false, _) => ("compare", "nodediff"),
        (true, None) => ("cost", "nodediff-cost"),
        (true, Some(_)) => ("cost", "nodediff-services"),
    };
    let directory = options.run.create_directory(name)?;
    let mut sides = vec![Side::trireme(&options.run.binary)?];
    // Only the system's Python sees the system's libraries.
    let mut python = Command::new("/usr/bin/python3");
    python
        .current_dir("chaos-tests/compat")
        .args(["-B", "-m", "nodediff", task, "--binary"])
        .args([&options.run.binary, &directory])
        .args(options.only.as_ref().map(|only| format!("--only={only}")))
        .args(options.record.then_some("--record"))
        .args(options.services.map(|count| format!("--services={count}")))
        .kill_on_drop(true);
    if let (Some(kubelet), Some(proxy)) = (&options.kubelet, &options.kube_proxy) {
        python.arg("--kubelet").arg(kubelet);
        python.arg("--kube-proxy").arg(proxy);
        sides.push(Side {
            name: "kubelet".to_owned(),
            version: format!("{} with kube-proxy {}", version_of(kubelet)?, version_of(proxy)?),
        });
    }
    let mut results = Results::begin(sides, json!({"only": options.only, "services": options.services}))?;
    let status = python.status().await.context("failed to start python3")?;
    ensure!(status.success(), "the comparison failed: {status}");
    results.rounds = serde_json::from_slice(&std::fs::read(directory.join("rounds.json"))?)?;
    let is_whole = options.only.is_none();
    options.run.record(name, &results, &directory, is_whole)
}
