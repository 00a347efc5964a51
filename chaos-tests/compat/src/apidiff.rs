//! Starts two API servers with the same settings, and lets the Python package `apidiff` compare them.

use crate::run::Run;
use anyhow::{Context as _, ensure};
use chaos_load::{Parts, Plane, Programs, Setup, existing};
use clap::Args;
use results::{Figures, Results, Round};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::Instant;
use tokio::process::Command;

const SEEDS: [u32; 3] = [1, 2, 3];
/// Trireme allows privileged pods by default.
const REFERENCE_FLAGS: &[&str] = &["--allow-privileged"];
/// These are upstream's defaults. Trireme's own are shorter.
const CANDIDATE_FLAGS: &[&str] = &[
    "--default-not-ready-toleration-seconds=300",
    "--default-unreachable-toleration-seconds=300",
];

#[derive(Args)]
pub struct Options {
    #[command(flatten)]
    run: Run,
    /// The reference
    #[arg(long, value_name = "FILE", value_parser = existing)]
    kube_apiserver: PathBuf,
    /// The reference's store
    #[arg(long, value_name = "FILE", value_parser = existing)]
    etcd: PathBuf,
    /// Each seed chooses a sample of the variations, and is one round on new servers
    #[arg(long, value_delimiter = ',', default_values_t = SEEDS)]
    seeds: Vec<u32>,
    /// A factor for the size of the samples; 100 tries every variation
    #[arg(long)]
    scale: Option<f64>,
    /// Compare only these kinds, or discovery, protocol, schemas, costs and expressions
    #[arg(long, value_name = "REGEX")]
    only: Option<String>,
}

pub async fn run(options: &Options) -> anyhow::Result<()> {
    let trireme = Programs::Trireme(options.run.binary.clone());
    let upstream = Programs::Upstream {
        etcd: options.etcd.clone(),
        kube_apiserver: Some(options.kube_apiserver.clone()),
    };
    let parameters = json!({"seeds": options.seeds, "scale": options.scale, "only": options.only});
    let mut results = Results::begin(vec![trireme.describe()?, upstream.describe()?], parameters)?;
    let directory = options.run.create_directory("apidiff")?;
    let setup = |side| Setup {
        stock: None,
        side,
        trireme: &options.run.binary,
        directory: &directory,
    };
    let mut is_whole = options.only.is_none() && options.scale.is_none() && options.seeds == SEEDS;
    for &seed in &options.seeds {
        let reference = Plane::start(&setup(&upstream), Parts::Api, 22443, REFERENCE_FLAGS).await?;
        let candidate = Plane::start(&setup(&trireme), Parts::Api, 23443, CANDIDATE_FLAGS).await?;
        if minor_version(&reference).await? != minor_version(&candidate).await? {
            eprintln!("the reference is another version of Kubernetes, so the results stay with the logs");
            is_whole = false;
        }
        let figures = compare(options, [&reference, &candidate], seed, &directory).await?;
        results.rounds.push(Round {
            row: "all".to_owned(),
            side: 0,
            figures,
        });
    }
    options.run.record("apidiff", &results, &directory, is_whole)
}

async fn minor_version(plane: &Plane) -> anyhow::Result<u32> {
    let version: Value = plane.admin.get_json("/version").await?;
    let minor = version["minor"].as_str().context("/version has no minor")?;
    Ok(minor.trim_end_matches('+').parse()?)
}

async fn compare(
    options: &Options,
    planes: [&Plane; 2],
    seed: u32,
    directory: &Path,
) -> anyhow::Result<Figures> {
    let out = directory.join(format!("seed-{seed}"));
    std::fs::create_dir_all(&out)?;
    let started = Instant::now();
    // Only the system's Python sees the system's PyYAML.
    let status = Command::new("/usr/bin/python3")
        .current_dir("chaos-tests/compat")
        .args(["-B", "-m", "apidiff", &format!("--seed={seed}")])
        .args(options.scale.map(|scale| format!("--scale={scale}")))
        .args(options.only.as_ref().map(|only| format!("--only={only}")))
        .args(planes.map(|plane| plane.path("kubeconfig")))
        .arg(&out)
        .kill_on_drop(true)
        .status()
        .await
        .context("failed to start python3")?;
    ensure!(status.success(), "the comparison failed: {status}");
    let mut figures: Figures = serde_json::from_slice(&std::fs::read(out.join("totals.json"))?)?;
    let total: f64 = figures.values().sum();
    let alike = *figures.get("alike").context("totals.json has no `alike`")?;
    figures.insert("comparisons".to_owned(), total);
    figures.insert("alike_percent".to_owned(), 100.0 * alike / total);
    figures.insert("seconds".to_owned(), started.elapsed().as_secs_f64());
    Ok(figures)
}
