//! Checks the direction of dependencies: `proto` ← `*/core` ← `kvstore/storage` ← `*/server` ← `deploy`.
//!
//! Three rules, all about what a crate is built with outside its tests:
//! - every crate may use only the workspace crates that stand in [`ALLOWED`];
//! - a core crate names none of [`EFFECTS`]: it is plain functions over data;
//! - the binary contains no injected bugs and no fakes.

use crate::shell;
use anyhow::{Context as _, bail};
use serde_json::Value;
use std::path::Path;

/// A crate and the workspace crates that it may use.
const ALLOWED: &[(&str, &[&str])] = &[
    ("proto", &[]),
    ("support", &["proto"]),
    ("kubeschema", &[]),
    ("quantity", &[]),
    ("cron", &[]),
    ("yaml", &[]),
    ("kubeconfig", &["yaml"]),
    ("test-os", &[]),
    ("test-ports", &[]),
    ("test-machines", &[]),
    ("test-api", &["support", "kubeclient"]),
    ("kubeclient", &["support", "proto", "kubeschema"]),
    ("kvstore-core", &["proto"]),
    ("kvstore-storage", &["proto", "kvstore-core"]),
    ("kvstore-backup", &["proto", "kvstore-core"]),
    (
        "kvstore-server",
        &[
            "proto",
            "support",
            "kvstore-core",
            "kvstore-storage",
            "kvstore-backup",
        ],
    ),
    (
        "kvstore-backup-cli",
        &[
            "proto",
            "support",
            "kvstore-core",
            "kvstore-storage",
            "kvstore-backup",
            "kvstore-server",
        ],
    ),
    (
        "kvstore-cli",
        &["support", "yaml", "kvstore-storage", "kvstore-server"],
    ),
    ("apiserver-cel", &["quantity"]),
    (
        "apiserver-core",
        &["kubeschema", "quantity", "yaml", "apiserver-cel"],
    ),
    (
        "apiserver-server",
        &[
            "proto",
            "support",
            "kubeschema",
            "quantity",
            "yaml",
            "kubeconfig",
            "apiserver-cel",
            "apiserver-core",
        ],
    ),
    ("scheduler-core", &["quantity", "apiserver-cel"]),
    (
        "scheduler-server",
        &["support", "kubeclient", "kubeschema", "scheduler-core"],
    ),
    (
        "controllers",
        &["support", "kubeclient", "kubeschema", "quantity", "cron"],
    ),
    ("nodeagent-core", &["quantity"]),
    ("nodeagent-images", &[]),
    (
        "nodeagent-server",
        &[
            "proto",
            "support",
            "kubeclient",
            "kubeschema",
            "yaml",
            "nodeagent-core",
            "nodeagent-images",
        ],
    ),
    ("chaos-engine", &["support", "yaml"]),
    ("tap", &[]),
    ("xtask", &[]),
];
/// The crates that put everything together, and may use anything.
const ROOTS: &[&str] = &[
    "trireme",
    "chaos-tests",
    "chaos-store",
    "chaos-processes",
    "chaos-fuzz",
];
/// Crates for sockets, clocks, threads, disks and random numbers.
const EFFECTS: &[&str] = &[
    "tokio",
    "tokio-util",
    "tokio-stream",
    "tonic",
    "hyper",
    "hyper-util",
    "rocksdb",
    "openraft",
    "rand",
    "kube",
    "turmoil",
    "rustix",
];

/// # Errors
/// When an edge goes the wrong way; all of them are listed.
pub fn check(root: &Path) -> anyhow::Result<()> {
    let text = shell::output(shell::cargo(root).args(["metadata", "--format-version", "1", "--no-deps"]))?;
    let metadata: Value = serde_json::from_str(&text)?;
    let packages = metadata["packages"]
        .as_array()
        .context("cargo metadata lists packages")?;
    let members: Vec<&str> = packages
        .iter()
        .filter_map(|package| package["name"].as_str())
        .collect();
    let mut wrong = Vec::new();
    for package in packages {
        let name = package["name"].as_str().context("a package has a name")?;
        if ROOTS.contains(&name) {
            continue;
        }
        let Some((_, allowed)) = ALLOWED.iter().find(|(known, _)| *known == name) else {
            wrong.push(format!(
                "{name} is new: add its allowed dependencies to deploy/xtask/src/edges.rs"
            ));
            continue;
        };
        for used in dependencies(package) {
            if members.contains(&used) && !allowed.contains(&used) {
                wrong.push(format!("{name} must not know {used}"));
            }
            if name.ends_with("-core") && EFFECTS.contains(&used) {
                wrong.push(format!("{name} is a core crate and must not use {used}"));
            }
        }
    }
    if !wrong.is_empty() {
        bail!(
            "dependencies against the direction of ARCHITECTURE.md:\n  {}",
            wrong.join("\n  ")
        );
    }
    check_release(root)?;
    println!("{} crates, every edge as designed", members.len());
    Ok(())
}

/// Injected bugs and fakes are behind the feature `simulation`, or in crates whose names begin with `test-`.
fn check_release(root: &Path) -> anyhow::Result<()> {
    let mut tree = shell::cargo(root);
    tree.args([
        "tree", "--locked", "-p", "trireme", "--edges", "normal", "--prefix", "none", "--format", "{p}|{f}",
    ]);
    for line in shell::output(&mut tree)?.lines() {
        let (package, features) = line.rsplit_once('|').unwrap_or_default();
        if package.starts_with("test-") || features.contains("simulation") {
            bail!("the binary would contain code for simulations: {package} with features {features}");
        }
    }
    Ok(())
}

/// Names of what a package is built with, build scripts included, tests left out.
fn dependencies(package: &Value) -> impl Iterator<Item = &str> {
    package["dependencies"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|dependency| dependency["kind"] != "dev")
        .filter_map(|dependency| dependency["name"].as_str())
}
