//! The tiers: which tests and tasks run when. A test's tier follows from what it needs, and then from how long it takes.

mod coverage;
mod programs;

pub use coverage::check;
pub use programs::{Program, Workspace};

/// Each tier with its commands of `cargo xtask`, which a workflow must run.
const TIERS: &[(&str, &[&str])] = &[
    ("portable", &["test"]),
    ("lints", &["verify lints", "manual", "workflows"]),
    ("system", &["verify system"]),
    ("extended", &["verify extended"]),
    ("daily", &["advisories"]),
    (
        "weekly",
        &[
            "test --long",
            "verdicts",
            "bucket",
            "addons",
            "prove",
            "fuzz",
            "sweep",
            "package",
            "image",
            "vm",
            "floods",
            "scale",
            "bench instructions",
            "apidiff",
            "nodediff",
            "matrix",
            "e2e",
        ],
    ),
    ("release", &["release"]),
];
/// The tasks that check nothing.
const CHORES: &[&str] = &[
    "up",
    "setup",
    "rocksdb",
    "fix",
    "tables",
    "gen-proto",
    "gen-kubeschema",
    "gen-openapi",
    "gen-definitions",
];

/// Tests that run together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suite {
    /// They need neither root nor foreign programs.
    Portable,
    /// They may need both, and often wait.
    RealTime,
    /// They never wait, and a slow machine doesn't change their results.
    Simulations,
    /// Real-time tests for which `.ci/run` has no time.
    Operations,
    /// Each keeps two cores busy for minutes.
    Long,
    Verdicts,
    Bucket,
    Addons,
}

impl Suite {
    /// Returns the command in [`TIERS`] that runs the suite.
    fn command(self) -> &'static str {
        match self {
            Self::Portable => "test",
            Self::RealTime | Self::Simulations => "verify system",
            Self::Operations => "verify extended",
            Self::Long => "test --long",
            Self::Verdicts => "verdicts",
            Self::Bucket => "bucket",
            Self::Addons => "addons",
        }
    }
}

/// A group of test programs.
#[derive(Clone, Copy, Debug)]
enum Programs {
    /// The unit tests of the libraries in these directories.
    Libraries(&'static [&'static str]),
    /// The unit tests of all binaries.
    Binaries,
    /// The integration tests with these names.
    Named(&'static [&'static str]),
}

/// Assigns to a suite those tests of some programs whose names contain one of the patterns.
struct Rule(Suite, Programs, &'static [&'static str]);

const ALL: &[&str] = &[""];
const COMPONENTS: Programs = Programs::Libraries(&[
    "proto",
    "lib",
    "kvstore",
    "apiserver",
    "scheduler",
    "controllers",
    "nodeagent",
]);
const ON_ROCKSDB: Programs =
    Programs::Libraries(&["kvstore/storage/rocksdb", "kvstore/cli", "kvstore/backup-cli"]);
const ABOVE_COMPONENTS: Programs =
    Programs::Libraries(&["backup", "client", "chaos", "launcher", "deploy", "chaos-tests"]);

/// The first rule that matches a test decides.
#[rustfmt::skip]
const RULES: &[Rule] = {
    use Programs::{Binaries, Named};
    use Suite::{Addons, Bucket, Long, Operations, Portable, RealTime, Simulations, Verdicts};
    &[
        // These need a C++ compiler, libclang, and the minutes in which they build RocksDB.
        Rule(RealTime, ON_ROCKSDB, ALL),
        Rule(RealTime, Named(&["rocksdb"]), ALL),
        // These need root, openssl or blkid.
        Rule(RealTime, COMPONENTS, &[
            "as_root_", "a_mount_below_shared_ones", "a_link_in_a_sub_path_mounts", "kernel::tests::", "theirs::",
            "openssl::", "csr::tests::", "block_devices::",
        ]),
        Rule(Simulations, Programs::Libraries(&["controllers"]), &["staleness::scenarios::"]),
        Rule(Portable, COMPONENTS, ALL),
        // These need etcd or kubectl.
        Rule(RealTime, Named(&["api"]), &[
            "budgets::", "console::", "diagnosis::", "earlier_releases::", "fences::", "front_proxy::", "history::",
            "kubectl", "listing::", "revocation::", "rights::", "services::", "store_failures::",
            "unknown_outcomes::", "unreadable::", "untimely::",
        ]),
        Rule(RealTime, Named(&["etcd"]), &["etcdctl", "differential::"]),
        Rule(Simulations, Named(&["etcd", "manager", "scheduler"]), &["simulation::", "staleness::"]),
        Rule(Portable, Named(&[
            "api", "rules", "etcd", "storage", "backup", "decisions", "life_of_a_pod",
            "expressions", "generated", "quantities", "releases", "secrets", "transcoding",
        ]), ALL),
        // One simulation of each topology.
        Rule(Portable, Named(&["clusters"]), &["_keeps_its_promises"]),
        Rule(Simulations, Named(&["clusters", "store"]), ALL),
        Rule(Long, Named(&["e2e", "machines"]), &["long::"]),
        // Each takes minutes, several servers, a browser or a database.
        Rule(Operations, Named(&["e2e"]), &[
            "boundaries::", "chaos::", "console::", "database::", "twin::", "_can_be_followed", "restart::everything_",
            "several_nodes::simulated::", "topologies::one_server_has_its_store_elsewhere", "topologies::three_servers_use_",
            "topologies::the_store_moves_", "store_memory::",
        ]),
        Rule(Operations, Named(&["machines"]), &[
            "changes::", "clocks::slowly_", "converging::", "keeping::", "local_faults::",
            "migration_steps::", "no_anonymous::", "pages::", "shipping::",
            "declared::settings_", "external_store::the_store_moves_", "sequences::no_action_", "stacked::status_",
            "survivors::", "topology::",
        ]),
        Rule(Bucket, Named(&["machines"]), &["bucket::"]),
        Rule(Verdicts, Named(&["verdicts"]), ALL),
        Rule(Addons, Named(&["addons"]), ALL),
        Rule(RealTime, Named(&["e2e", "machines", "runs", "agent", "manager", "commands", "backups"]), ALL),
        // This one runs cargo, which needs the user's home.
        Rule(Simulations, Binaries, &["builds_in_different_folders"]),
        // Most of the rest is portable, but the first tier has no time to build it.
        Rule(RealTime, Named(&["client", "scheduler", "seeds", "output", "engine"]), ALL),
        Rule(RealTime, ABOVE_COMPONENTS, ALL),
        Rule(RealTime, Binaries, ALL),
    ]
};
