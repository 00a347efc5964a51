//! Runs the commands in the README and in `docs/` as they are written there.

use crate::world::{GO_SETTINGS, World, succeed};
use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;
use test_harness::pages::{Typed, section, sections};
use test_harness::paths;

const README: &str = "README.md";
const FIRST: &str = "The first five minutes";
/// Sections whose commands run on one local cluster, in this order. The README's section switches kubectl's
/// context to a second cluster, so sections that deploy an application come before it.
const ONE_CLUSTER: [(&str, &str); 9] = [
    ("docs/quick-start.md", "Deploy an application"),
    ("docs/networking.md", "Create a LoadBalancer Service"),
    ("docs/storage.md", "Create a PVC"),
    (README, FIRST),
    ("docs/console.md", ""),
    ("docs/console.md", "Rights"),
    ("docs/monitoring.md", "Prometheus and Grafana"),
    ("docs/monitoring.md", "Reporting a problem"),
    ("docs/local-clusters.md", "Faults"),
];
const THREE_SERVERS: (&str, &str) = ("docs/local-clusters.md", "High availability");
/// Sections whose commands don't run here, and why. A named test runs them, perhaps with other arguments.
const ELSEWHERE: &[(&str, &str, &str)] = &[
    (README, "Install, run, test", "they compile everything again"),
    (README, "Clusters on several machines", "tests/machines/pages.rs"),
    (
        "docs/access.md",
        "Getting the kubeconfig",
        "they need a server and a workstation",
    ),
    (
        "docs/access.md",
        "Adding a name to the certificate (SAN)",
        "they need a server and a workstation",
    ),
    (
        "docs/access.md",
        "SSH tunnel",
        "they need a server and a workstation",
    ),
    ("docs/access.md", "Adding a user", "they name the reader's server"),
    (
        "docs/access.md",
        "Single sign-on with OIDC",
        "they need the reader's provider",
    ),
    ("docs/addons.md", "", "cargo xtask addons"),
    ("docs/addons.md", "Registry", "cargo xtask addons"),
    ("docs/addons.md", "Logging", "cargo xtask addons"),
    (
        "docs/air-gap.md",
        "Install the packages",
        "they need a fresh machine",
    ),
    (
        "docs/air-gap.md",
        "Load images without a registry",
        "they need Docker",
    ),
    (
        "docs/air-gap.md",
        "Use a registry mirror",
        "they need the reader's registry",
    ),
    (
        "docs/backups.md",
        "Saving the passphrase",
        "tests/machines/pages.rs",
    ),
    (
        "docs/backups.md",
        "Taking a backup now",
        "tests/machines/pages.rs",
    ),
    (
        "docs/backups.md",
        "Changing the schedule",
        "tests/machines/pages.rs",
    ),
    ("docs/certificates.md", "CA rotation", "tests/machines/keys.rs"),
    (
        "docs/certificates.md",
        "Revoking certificates",
        "tests/machines/revocation.rs",
    ),
    ("docs/chaos.md", "A first run", "chaos.rs runs a shorter scenario"),
    (
        "docs/chaos.md",
        "Comparing topologies",
        "they take twenty minutes each",
    ),
    (
        "docs/chaos.md",
        "If production is stock Kubernetes",
        "chaos/everyday.rs",
    ),
    (
        "docs/chaos.md",
        "Test your own application",
        "they need the reader's application",
    ),
    (
        "docs/chaos-databases.md",
        "Start the database",
        "cargo xtask verdicts",
    ),
    (
        "docs/chaos-databases.md",
        "With asynchronous replication",
        "cargo xtask verdicts",
    ),
    (
        "docs/chaos-databases.md",
        "With synchronous replication",
        "cargo xtask verdicts",
    ),
    ("docs/chaos-operators.md", "A first test", "chaos/fleets.rs"),
    (
        "docs/cluster-file.md",
        "Booting all machines at once",
        "tests/machines/declared.rs",
    ),
    (
        "docs/cluster-file.md",
        "Changing a running cluster",
        "tests/machines/declared.rs",
    ),
    ("docs/cluster-file.md", "A local twin", "twin.rs"),
    (
        "docs/ha-tutorial.md",
        "Create the cluster",
        "they need five machines",
    ),
    (
        "docs/ha-tutorial.md",
        "Deploy an application",
        "they need five machines",
    ),
    ("docs/ha-tutorial.md", "Lose a server", "they need five machines"),
    (
        "docs/ha-tutorial.md",
        "Replace a dead server",
        "they need five machines",
    ),
    ("docs/history.md", "What changed", "undo.rs"),
    ("docs/history.md", "Undo", "undo.rs"),
    (
        "docs/installation.md",
        "Packages",
        "they compile everything again",
    ),
    (
        "docs/installation.md",
        "From source",
        "they compile everything again",
    ),
    ("docs/local-backups.md", "Snapshots", "restart/worker.rs"),
    ("docs/local-backups.md", "Backups", "restart/copy.rs"),
    (
        "docs/local-clusters.md",
        "Regions",
        "chaos.rs starts such a cluster",
    ),
    ("docs/local-clusters.md", "Images", "they need Docker"),
    ("docs/migration.md", "Checking", "cargo xtask vm kubeadm"),
    ("docs/migration.md", "Moving in", "cargo xtask vm kubeadm"),
    ("docs/migration.md", "Moving back", "cargo xtask vm kubeadm"),
    (
        "docs/monitoring.md",
        "Autoscale with an HPA",
        "their load lasts two minutes",
    ),
    (
        "docs/monitoring.md",
        "Run Prometheus in the cluster",
        "they pull a public image",
    ),
    ("docs/networking.md", "Ingress", "they pull a public image"),
    ("docs/networking.md", "Virtual IP", "they need several machines"),
    ("docs/nodes.md", "Container runtimes", "they need a fresh machine"),
    (
        "docs/nodes.md",
        "Change a node's settings",
        "they need a fresh machine",
    ),
    (
        "docs/operations.md",
        "Five machines, five commands",
        "tests/machines/pages.rs",
    ),
    (
        "docs/operations.md",
        "An external store",
        "tests/machines/external_store.rs",
    ),
    (
        "docs/operations.md",
        "Moving the store",
        "tests/machines/topology.rs",
    ),
    (
        "docs/pod-network.md",
        "IPv6 dual-stack",
        "dual_stack.rs starts such a cluster",
    ),
    (
        "docs/pod-network.md",
        "Other CNI plugins",
        "they need the reader's plugin",
    ),
    (
        "docs/pod-network.md",
        "WireGuard encryption",
        "they need several machines",
    ),
    (
        "docs/quick-start.md",
        "Start a cluster",
        "they need sudo and the default profile",
    ),
    (
        "docs/recovery.md",
        "Restoring a backup",
        "tests/machines/pages.rs",
    ),
    ("docs/recovery.md", "A lost quorum", "tests/machines/pages.rs"),
    (
        "docs/recovery.md",
        "The former servers",
        "tests/machines/pages.rs",
    ),
    (
        "docs/registries.md",
        "Use a registry with its own CA and a password",
        "they need the reader's registry",
    ),
    (
        "docs/roles.md",
        "Replacing etcd",
        "roles.rs starts such members on loopback",
    ),
    (
        "docs/roles.md",
        "Control planes without `init`",
        "released.rs starts such servers",
    ),
    (
        "docs/simulated-clusters.md",
        "Simulated clusters",
        "restart/simulated_driver.rs",
    ),
    ("docs/troubleshooting.md", "Asking why", "why.rs"),
    ("docs/upgrades.md", "", "they need a server and another release"),
    ("docs/without-root.md", "Without root", "rootless.rs"),
    (
        "docs/without-root.md",
        "In a container",
        "cargo xtask image --check",
    ),
];

fn root() -> PathBuf {
    paths::repository("").into()
}

/// The paths of the pages in `docs`.
fn pages() -> impl Iterator<Item = String> {
    let directory = std::fs::read_dir(root().join("docs")).expect("the documentation");
    directory
        .map(|entry| format!("docs/{}", entry.expect("a page").file_name().to_string_lossy()))
        .filter(|page| page.ends_with(".md"))
}

/// The manifests on all pages.
fn manifests() -> Vec<(String, String)> {
    let mut found = Vec::new();
    for page in pages() {
        let text = std::fs::read_to_string(root().join(&page)).expect("text");
        let blocks = text.split("```yaml\n").skip(1);
        let blocks = blocks.filter_map(|rest| rest.split("```").next());
        let manifests = blocks.filter(|block| block.starts_with("apiVersion:"));
        // A cluster file is no API object. `manual/documentation.rs` checks those.
        let manifests = manifests.filter(|block| !block.contains("\nkind: Cluster\n"));
        found.extend(manifests.map(|manifest| (page.clone(), manifest.to_owned())));
    }
    found
}

/// The commands of a section that name no machine.
fn commands(page: &str, heading: &str) -> Vec<Typed> {
    let mut commands = test_harness::pages::commands(page, heading);
    commands.retain(|typed| typed.machine.is_none());
    assert!(!commands.is_empty(), "{page}: no commands below {heading:?}");
    commands
}

/// A user's shell, in a folder with a copy of `deploy/monitoring`.
struct User {
    directory: tempfile::TempDir,
    path: String,
}

impl User {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a folder");
        symlink(paths::trireme(), directory.path().join("trireme")).expect("a link");
        std::fs::create_dir(directory.path().join("deploy")).expect("a folder");
        let mut copy = Command::new("cp");
        copy.arg("-r").arg(root().join("deploy/monitoring"));
        succeed({
            copy.arg(directory.path().join("deploy"));
            copy
        });
        let path = std::env::var("PATH").expect("a PATH");
        Self {
            path: format!("{}:{path}", directory.path().display()),
            directory,
        }
    }

    /// Saves each YAML block that the text introduces with a file name and a colon.
    fn saves(&self, text: &str) {
        for (start, opening) in text.match_indices(".yaml`:\n\n```yaml\n") {
            let (_, stem) = text[..start].rsplit_once('`').expect("a file name");
            let (block, _) = text[start + opening.len()..].split_once("```").expect("an end");
            let file = self.directory.path().join(format!("{stem}.yaml"));
            std::fs::write(file, block).expect("written");
        }
    }

    fn types(&self, world: &World, typed: &Typed, command: &str) {
        println!("$ {command}");
        // A watch ends with Ctrl+C, and `trireme status` reports a missing machine by its exit status.
        let script = match command.trim_start_matches("sudo ") {
            watch if watch.ends_with(" -w") => format!("timeout 5 {watch} || [ $? = 124 ]"),
            "trireme status" => "trireme status || [ $? = 4 ]".to_owned(),
            other => other.to_owned(),
        };
        let mut shell = Command::new("bash");
        shell
            .args(["-e", "-o", "pipefail", "-c", &script])
            .current_dir(self.directory.path())
            .envs(GO_SETTINGS)
            .env("PATH", &self.path)
            .env("KUBECONFIG", world.kubeconfig())
            .env("TRIREME_PROFILE", &world.profile);
        if !typed.input.is_empty() {
            shell.stdin(test_harness::host::input(&typed.input));
        }
        println!("{}", succeed(shell));
    }
}

#[test]
fn the_pages_about_local_clusters_can_be_followed() {
    let world = World::up("pages", 1);
    let manifests = manifests();
    assert!(
        manifests.len() >= 4,
        "only {} manifests were found",
        manifests.len()
    );
    for (page, manifest) in manifests {
        println!(
            "{page}: {}",
            world.apply(&manifest, &["--dry-run=server", "--validate=strict"])
        );
    }
    let second = World::existing(&format!("{}-ha", world.profile));
    let user = User::new();
    for (page, heading) in ONE_CLUSTER {
        user.saves(&section(page, heading));
        for typed in commands(page, heading) {
            // Other clusters on this machine may have the names in the README.
            let command = typed
                .command
                .replace("-p ha", &format!("-p {}", second.profile))
                .replace("trireme-ha", &format!("trireme-{}", second.profile));
            user.types(&world, &typed, &command);
        }
    }
    drop(world);
    // This section adds a node to the README's second cluster.
    let (page, heading) = THREE_SERVERS;
    for typed in commands(page, heading) {
        user.types(&second, &typed, &typed.command);
    }
}

#[test]
fn every_section_with_commands_is_run_or_says_why_not() {
    let mut found = BTreeSet::new();
    for page in pages().chain([README.to_owned()]) {
        let with_commands = sections(&page)
            .into_iter()
            .filter(|(_, text)| text.contains("```console\n"));
        found.extend(with_commands.map(|(heading, _)| (page.clone(), heading)));
    }
    let run = ONE_CLUSTER.into_iter().chain([THREE_SERVERS]);
    let known = run.chain(ELSEWHERE.iter().map(|&(page, heading, _)| (page, heading)));
    let known: BTreeSet<_> = known
        .map(|(page, heading)| (page.to_owned(), heading.to_owned()))
        .collect();
    assert_eq!(found, known);
}
