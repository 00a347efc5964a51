//! Checks the layout of the workspace and the direction of dependencies.
//!
//! These rules apply between the top-level directories, and include dev dependencies:
//! - `proto` depends on nothing, and `lib` only on `proto`;
//! - a component depends only on itself, `lib` and `proto`.
//!   [`TEST_EXCEPTIONS`] lists the exceptions for tests;
//! - the directories of [`UPPER`] depend on none that follows them;
//! - the crates of [`DEPLOY`] depend only on those before them.
//!
//! These rules apply to normal and build dependencies:
//! - a library or component may use only the workspace crates that [`ALLOWED`] lists for it;
//! - a core crate uses none of [`EFFECTS`], because it consists of pure functions;
//! - the binary contains no injected bugs and no other code for tests.
//!
//! Within a crate, there is no cycle between the top-level modules.

mod cycles;

use crate::shell;
use anyhow::{Context as _, bail};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;

/// The directories of the components. They talk to each other only through the etcd API and the
/// Kubernetes API.
const COMPONENTS: &[&str] = &["kvstore", "apiserver", "scheduler", "controllers", "nodeagent"];
/// The directories that build on the components, lowest first.
const UPPER: &[&str] = &[
    "backup",
    "client",
    "chaos",
    "launcher",
    "deploy",
    "chaos-tests",
    "xtask",
];
/// The crates that make up the binary, lowest first.
const DEPLOY: &[&str] = &[
    "trireme-config",
    "trireme-roles",
    "trireme-machines",
    "trireme-kubeadm",
    "trireme-local",
    "trireme",
];
/// A crate, and a crate of another component that its tests may use.
const TEST_EXCEPTIONS: &[(&str, &str)] = &[
    // Some controllers are tested against a real API server.
    ("controllers", "apiserver-server"),
    // Debian's etcd lacks reliable progress notifications, which gets from the cache need.
    ("apiserver-tests", "kvstore-server"),
];
/// A crate and the workspace crates that it may use.
const ALLOWED: &[(&str, &[&str])] = &[
    ("proto", &[]),
    ("support", &["log-limit"]),
    ("trireme-tls", &["support"]),
    ("trireme-grpc", &["support"]),
    ("trireme-telemetry", &["support"]),
    ("kubeschema", &["jsontree", "duration"]),
    ("jsontree", &[]),
    ("jwt", &[]),
    ("kubekinds", &[]),
    ("kubeview", &["jsontree", "kubeschema"]),
    ("quantity", &["jsontree"]),
    ("kuberules", &["kubekinds", "quantity"]),
    ("apiserver-definitions", &["jsontree"]),
    ("api-faults", &[]),
    ("delta", &[]),
    ("disk", &[]),
    (
        "trireme-host",
        &["disk", "duration", "support", "syscalls", "yaml", "yaml-edit"],
    ),
    ("duration", &[]),
    ("url-syntax", &[]),
    ("log-limit", &[]),
    ("netlink", &[]),
    ("cron", &["duration"]),
    ("yaml", &[]),
    ("yaml-edit", &["yaml"]),
    ("kubeconfig", &["yaml"]),
    ("kubeconfig-edit", &[]),
    ("kubestream", &["support"]),
    ("http-client", &["url-syntax", "support"]),
    ("trireme-formats", &["proto", "support", "trireme-host"]),
    ("test-devices", &["proto"]),
    ("balancer", &["kubeclient", "support", "trireme-tls"]),
    ("test-s3", &[]),
    ("test-ports", &[]),
    ("test-api", &["support", "kubeclient", "kuberules"]),
    (
        "kubeclient",
        &["delta", "support", "proto", "kubekinds", "kubeschema"],
    ),
    ("kvstore-core", &["proto"]),
    ("kvstore-storage", &["disk", "proto", "kvstore-core"]),
    (
        "kvstore-storage-rocksdb",
        &["disk", "kvstore-core", "kvstore-storage"],
    ),
    ("kvstore-backup", &["proto", "kvstore-core"]),
    (
        "kvstore-server",
        &[
            "disk",
            "duration",
            "jwt",
            "log-limit",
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
            "disk",
            "proto",
            "support",
            "kvstore-core",
            "kvstore-storage",
            "kvstore-storage-rocksdb",
            "kvstore-backup",
            "kvstore-server",
        ],
    ),
    (
        "kvstore-cli",
        &[
            "url-syntax",
            "disk",
            "duration",
            "support",
            "yaml",
            "kvstore-storage",
            "kvstore-storage-rocksdb",
            "kvstore-server",
        ],
    ),
    (
        "kubecel",
        &["kuberules", "url-syntax", "jsontree", "duration", "quantity"],
    ),
    (
        "diagnosis-core",
        &["jsontree", "cron", "kuberules", "kubeview", "quantity"],
    ),
    (
        "apiserver-objects-core",
        &[
            "url-syntax",
            "jsontree",
            "kubecel",
            "kubeschema",
            "kubeview",
            "kuberules",
            "quantity",
            "yaml",
        ],
    ),
    (
        "apiserver-strategies-core",
        &[
            "url-syntax",
            "jsontree",
            "cron",
            "kubecel",
            "apiserver-objects-core",
            "kubeschema",
            "kubeview",
            "kuberules",
            "quantity",
        ],
    ),
    (
        "apiserver-core",
        &[
            "jsontree",
            "kubecel",
            "apiserver-definitions",
            "apiserver-objects-core",
            "apiserver-strategies-core",
            "kubeschema",
            "kubeview",
            "kuberules",
            "quantity",
            "yaml",
        ],
    ),
    (
        "apiserver-server",
        &[
            "jsontree",
            "api-faults",
            "http-client",
            "jwt",
            "kuberules",
            "disk",
            "delta",
            "duration",
            "log-limit",
            "proto",
            "support",
            "kubeschema",
            "kubeview",
            "quantity",
            "yaml",
            "kubeconfig",
            "kubestream",
            "kubecel",
            "apiserver-core",
            "diagnosis-core",
        ],
    ),
    ("scheduler-core", &["kuberules", "quantity", "kubecel", "yaml"]),
    (
        "scheduler-server",
        &["support", "kubeclient", "kubeschema", "scheduler-core"],
    ),
    (
        "controllers-runtime",
        &["kubeclient", "support", "kuberules", "kubeschema", "test-api"],
    ),
    (
        "controllers-workloads",
        &[
            "controllers-runtime",
            "kubeclient",
            "support",
            "kuberules",
            "cron",
        ],
    ),
    (
        "controllers-nodes",
        &["controllers-runtime", "kubeclient", "kuberules", "quantity"],
    ),
    (
        "controllers-network",
        &[
            "controllers-runtime",
            "kubeclient",
            "support",
            "kuberules",
            "quantity",
        ],
    ),
    (
        "controllers-storage",
        &[
            "controllers-runtime",
            "kubeclient",
            "support",
            "kuberules",
            "quantity",
        ],
    ),
    (
        "controllers-access",
        &["controllers-runtime", "kubeclient", "support", "kuberules"],
    ),
    (
        "controllers-resources",
        &[
            "controllers-runtime",
            "kubeclient",
            "support",
            "kuberules",
            "quantity",
        ],
    ),
    (
        "controllers",
        &[
            "controllers-runtime",
            "controllers-workloads",
            "controllers-nodes",
            "controllers-network",
            "controllers-storage",
            "controllers-access",
            "controllers-resources",
            "kubeclient",
            "support",
        ],
    ),
    ("nodeagent-pod-core", &["kuberules", "quantity"]),
    (
        "nodeagent-network-core",
        &["netlink", "nodeagent-pod-core", "kuberules"],
    ),
    (
        "nodeagent-services-core",
        &["netlink", "nodeagent-network-core", "kuberules"],
    ),
    (
        "nodeagent-core",
        &[
            "netlink",
            "nodeagent-pod-core",
            "nodeagent-network-core",
            "nodeagent-services-core",
            "kubekinds",
            "kuberules",
            "quantity",
        ],
    ),
    ("nodeagent-images", &[]),
    ("nodeagent-containerd", &["disk", "proto", "support"]),
    (
        "nodeagent-server-host",
        &[
            "netlink",
            "duration",
            "disk",
            "nodeagent-core",
            "kuberules",
            "kubeclient",
            "support",
            "yaml",
        ],
    ),
    (
        "nodeagent-server-runtime",
        &[
            "nodeagent-containerd",
            "kuberules",
            "disk",
            "nodeagent-core",
            "nodeagent-images",
            "nodeagent-server-host",
            "kubeclient",
            "proto",
            "support",
        ],
    ),
    (
        "nodeagent-server-network",
        &[
            "netlink",
            "kuberules",
            "disk",
            "nodeagent-core",
            "nodeagent-server-host",
            "nodeagent-server-runtime",
            "kubeclient",
            "log-limit",
            "support",
        ],
    ),
    (
        "nodeagent-server-pods",
        &[
            "duration",
            "http-client",
            "disk",
            "nodeagent-core",
            "nodeagent-server-host",
            "nodeagent-server-runtime",
            "nodeagent-server-network",
            "kuberules",
            "kubeclient",
            "log-limit",
            "proto",
            "support",
            "yaml",
        ],
    ),
    (
        "nodeagent-server",
        &[
            "nodeagent-containerd",
            "netlink",
            "http-client",
            "disk",
            "nodeagent-core",
            "nodeagent-server-host",
            "nodeagent-server-runtime",
            "nodeagent-server-network",
            "nodeagent-server-pods",
            "kuberules",
            "kubeclient",
            "kubestream",
            "log-limit",
            "support",
        ],
    ),
    ("syscalls", &[]),
];
/// A crate that may use `support` may use these too.
const WITH_SUPPORT: &[&str] = &["trireme-tls", "trireme-grpc", "trireme-telemetry"];
/// The test programs, which may use anything.
const ROOTS: &[&str] = &["apiserver-tests", "kvstore-tests", "proto-tests"];
/// Crates that provide sockets, clocks, threads, disks or random numbers. Core crates must not use them.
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

/// A crate of the workspace.
#[derive(Clone, Copy)]
struct Member<'a> {
    name: &'a str,
    /// The top-level directory that it is in.
    directory: &'a str,
}

impl<'a> Member<'a> {
    fn new(package: &'a Value, workspace: &str) -> Option<Self> {
        let manifest = Path::new(package["manifest_path"].as_str()?);
        Some(Self {
            name: package["name"].as_str()?,
            directory: manifest.strip_prefix(workspace).ok()?.iter().next()?.to_str()?,
        })
    }
}

/// # Errors
/// When a dependency breaks a rule; the error lists all violations.
pub fn check(root: &Path) -> anyhow::Result<()> {
    let text = shell::output(shell::cargo(root).args(["metadata", "--format-version", "1", "--no-deps"]))?;
    let metadata: Value = serde_json::from_str(&text)?;
    let packages = metadata["packages"]
        .as_array()
        .context("cargo metadata lists packages")?;
    let workspace = metadata["workspace_root"]
        .as_str()
        .context("cargo metadata names the workspace")?;
    let members: BTreeMap<&str, Member<'_>> = packages
        .iter()
        .map(|package| Member::new(package, workspace).map(|member| (member.name, member)))
        .collect::<Option<_>>()
        .context("a package has a name, and is in a directory of the workspace")?;
    let mut wrong = Vec::new();
    for package in packages {
        let name = package["name"].as_str().context("a package has a name")?;
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            let Some(used) = dependency["name"].as_str().and_then(|used| members.get(used)) else {
                continue;
            };
            if let Some(rule) = broken_rule(members[name], *used, dependency["kind"] == "dev") {
                wrong.push(format!("{name} must not depend on {}: {rule}", used.name));
            }
        }
        let manifest = package["manifest_path"]
            .as_str()
            .context("a package has a manifest")?;
        let cycles = cycles::find(&Path::new(manifest).with_file_name("src"))
            .with_context(|| format!("failed to read the sources of {name}"))?;
        wrong.extend(
            cycles
                .iter()
                .map(|cycle| format!("{name} has a cycle of modules: {cycle}")),
        );
        // In a build of the whole workspace, another crate would choose the version.
        let uses = |library| dependencies(package).any(|used| used == library);
        if uses("kube") && !uses("k8s-openapi") {
            wrong.push(format!(
                "{name} uses kube, and doesn't build alone without k8s-openapi"
            ));
        }
        if UPPER.contains(&members[name].directory) || ROOTS.contains(&name) {
            continue;
        }
        let Some((_, allowed)) = ALLOWED.iter().find(|(known, _)| *known == name) else {
            wrong.push(format!(
                "{name} is new: add its allowed dependencies to xtask/src/edges.rs"
            ));
            continue;
        };
        for used in dependencies(package) {
            let listed = if WITH_SUPPORT.contains(&used) {
                "support"
            } else {
                used
            };
            if members.contains_key(used) && !allowed.contains(&listed) {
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

/// Returns the layout rule that forbids `user` to depend on `used`, if there is one.
fn broken_rule(user: Member<'_>, used: Member<'_>, is_for_tests: bool) -> Option<&'static str> {
    let is_inside = user.directory == used.directory;
    let is_shared = matches!(used.directory, "proto" | "lib");
    let rank = |member: Member<'_>| DEPLOY.iter().position(|name| *name == member.name);
    let level = |member: Member<'_>| UPPER.iter().position(|name| *name == member.directory);
    let (is_allowed, rule) = match user.directory {
        "proto" => (is_inside, "wire contracts depend on no other crate"),
        "lib" => (is_shared, "libraries depend only on lib and proto"),
        directory if COMPONENTS.contains(&directory) => {
            let is_excepted = is_for_tests && TEST_EXCEPTIONS.contains(&(user.name, used.name));
            (
                is_inside || is_shared || is_excepted,
                "a component depends only on itself, lib and proto",
            )
        }
        "deploy" if is_inside => (
            rank(used) <= rank(user),
            "the crates of deploy depend only on lower ones",
        ),
        directory if UPPER.contains(&directory) => (
            level(used) <= level(user),
            "a directory depends only on lower ones",
        ),
        _ => (false, "its top-level directory isn't part of the layout"),
    };
    (!is_allowed).then_some(rule)
}

/// Checks that the binary has no injected bugs or other code for tests.
/// That is behind the feature `simulation`, or in crates whose names begin with `test-`.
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

/// Returns the names of a package's normal and build dependencies.
fn dependencies(package: &Value) -> impl Iterator<Item = &str> {
    package["dependencies"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|dependency| dependency["kind"] != "dev")
        .filter_map(|dependency| dependency["name"].as_str())
}

#[cfg(test)]
mod tests {
    use super::{Member, broken_rule};

    /// `user` and `used` have the form `DIRECTORY/CRATE`.
    fn is_allowed(user: &str, used: &str, is_for_tests: bool) -> bool {
        let [user, used] = [user, used].map(|path| {
            let (directory, name) = path.split_once('/').unwrap();
            Member { name, directory }
        });
        broken_rule(user, used, is_for_tests).is_none()
    }

    #[test]
    fn dependencies_point_in_one_direction() {
        for (upper, lower) in [
            ("lib/kubeclient", "proto/proto"),
            ("scheduler/scheduler-core", "lib/quantity"),
            ("deploy/trireme-roles", "kvstore/kvstore-server"),
            ("deploy/trireme-machines", "deploy/trireme-roles"),
            ("deploy/trireme-local", "lib/syscalls"),
            ("deploy/trireme-local", "chaos/chaos-engine"),
            ("chaos-tests/test-harness", "deploy/trireme"),
        ] {
            assert!(is_allowed(upper, lower, false), "{upper} -> {lower}");
            assert!(!is_allowed(lower, upper, true), "{lower} -> {upper}");
        }
    }

    #[test]
    fn only_listed_tests_use_another_component() {
        let server = "apiserver/apiserver-server";
        assert!(is_allowed("controllers/controllers", server, true));
        assert!(!is_allowed("controllers/controllers", server, false));
        assert!(!is_allowed("scheduler/scheduler-server", server, true));
    }
}
