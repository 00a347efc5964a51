//! Known bugs that can be added, to prove that the worlds find them.
//!
//! A disk bug is a simulated disk that breaks its guarantees. A code bug is a branch in the product
//! (`support::InjectedBug`) that only a simulation can enable.

use anyhow::Context as _;

/// Where the bug is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Disk,
    Code,
}

/// A bug, and the options with which a world shows it.
#[derive(Debug, Clone, Copy)]
pub struct Bug {
    pub name: &'static str,
    pub place: Place,
    pub what: &'static str,
    /// Options that make the bug show soon, as arguments. A seed's own options find it too, but later.
    /// Without `--environment`, the bug is searched on a LAN.
    pub arguments: &'static [&'static str],
}

const fn code(name: &'static str, what: &'static str) -> Bug {
    Bug {
        name,
        place: Place::Code,
        what,
        arguments: &[],
    }
}

const fn disk(name: &'static str, what: &'static str) -> Bug {
    Bug {
        name,
        place: Place::Disk,
        what,
        arguments: &["--faults", "power-cut=2,crash=2,crash-leader=2"],
    }
}

const fn with(bug: Bug, arguments: &'static [&'static str]) -> Bug {
    Bug { arguments, ..bug }
}

/// The canary: disks that ignore syncs. No store can keep its guarantees on them, so the
/// simulation must detect it.
pub const CANARY: &str = "syncs-ignored";

/// All bugs of the store.
pub const BUGS: &[Bug] = &[
    disk(
        CANARY,
        "the disk reports that everything is durable, but nothing is",
    ),
    disk("torn-writes", "half a write survives a power cut"),
    with(
        code("vote-not-persisted", "a crash makes a member forget its vote"),
        &[
            "--faults",
            "power-cut=2,crash=4,crash-leader=4",
            "--fault-pace-ms",
            "300",
        ],
    ),
    with(
        code("ack-before-sync", "log entries count as durable before the sync"),
        &["--faults", "power-cut=2,crash=2,crash-leader=2"],
    ),
    with(
        code(
            "log-purged-too-early",
            "entries of the log are removed before the state that they led to is durable",
        ),
        &["--faults", "power-cut=2,crash=2,crash-leader=2"],
    ),
    with(
        code(
            "log-file-reused-too-early",
            "a file of the log is overwritten while its entries are needed",
        ),
        &["--faults", "power-cut=2,crash=2,crash-leader=2"],
    ),
    with(
        code(
            "applied-index-lost",
            "a crash forgets how far the log was applied",
        ),
        &["--faults", "power-cut=2,crash=2,crash-leader=2"],
    ),
    with(
        code(
            "unchecked-lease-read",
            "a member that believes to be the leader answers reads without asking a quorum",
        ),
        &["--faults", "pause-leader=4,isolate-leader=4"],
    ),
    code(
        "read-without-barrier",
        "every member answers linearizable reads from its own state",
    ),
    with(
        code(
            "repeated-proposal",
            "a forwarded write whose answer was lost is sent again",
        ),
        &[
            "--faults",
            "pause-leader=2,isolate-leader=2,crash-leader=2,one-way=2",
        ],
    ),
    code(
        "undecodable-command",
        "the log takes a command that no member can decode, and members stop at it",
    ),
    code("conditions-ignored", "transactions always succeed"),
    with(
        code(
            "lease-cut-by-new-leader",
            "a new leader considers all leases expired",
        ),
        &[
            "--faults",
            "crash-leader=2,isolate-leader=2",
            "--workload",
            "leases=3,transfers=1",
        ],
    ),
    with(
        code(
            "leases-start-again",
            "an election or an outage gives every lease its whole time again",
        ),
        &[
            "--faults",
            "crash-leader=1",
            "--fault-pace-ms",
            "8000",
            "--trouble-ms",
            "18000",
            "--workload",
            "etcd=0,kubernetes=0,leases=0,events=1,watchers=0,transfers=0,replacements=0,bulk-kib=0",
        ],
    ),
    with(
        code(
            "expiry-by-ex-leader",
            "a leader that was replaced still ends leases",
        ),
        &[
            "--faults",
            "pause-leader=4,isolate-leader=4",
            "--workload",
            "leases=3",
        ],
    ),
    with(
        code("renewal-not-counted", "a renewal is answered, but has no effect"),
        &["--workload", "leases=3"],
    ),
    with(
        code(
            "renewal-by-ex-leader",
            "a leader that was replaced still renews leases",
        ),
        // Clients must reach the old leader until a lease has expired under the new one.
        &[
            "--faults",
            "strand=1",
            "--workload",
            "etcd=1,kubernetes=0,leases=12,watchers=0,pace-ms=100,transfers=0,replacements=0,bulk-kib=0",
        ],
    ),
    code(
        "watch-gap-at-resumption",
        "a watcher that starts in the past receives only new events",
    ),
    with(
        code(
            "watch-gap-at-snapshot",
            "watchers don't receive the events that a snapshot from the leader skips",
        ),
        &[
            "--faults",
            "isolate=4,pause=2",
            "--snapshot-entries",
            "50",
            "--workload",
            "watchers=2,pace-ms=10",
        ],
    ),
    with(
        code(
            "compaction-hides-gap",
            "a watcher that starts at a compacted revision gets the remaining events",
        ),
        &[
            "--workload",
            "watchers=2,pace-ms=10,compactions=1",
            "--faults",
            "isolate=2,crash=2",
        ],
    ),
    code("early-progress", "watchers that lag behind get progress notices"),
    code(
        "split-revision",
        "a watcher gets one revision in several responses",
    ),
    code("previous-value-missing", "events come without the previous value"),
    with(
        code(
            "fixed-raft-deadlines",
            "calls between members have deadlines that only a LAN can meet",
        ),
        &[
            "--environment",
            "round-trip-ms=150",
            "--faults",
            "crash-leader=1",
            "--workload",
            FEW_CLIENTS,
        ],
    ),
    with(
        code(
            "fixed-transfer-deadline",
            "entries that take longer than a fixed time to arrive are sent again from their start",
        ),
        &[
            "--environment",
            "kbit=2000",
            "--faults",
            "strand=1",
            "--trouble-ms",
            "20000",
            "--snapshot-entries",
            "5000",
            "--workload",
            "etcd=1,kubernetes=0,leases=0,watchers=0,pace-ms=100,transfers=0,replacements=0,bulk-kib=31",
        ],
    ),
    with(
        code(
            "heartbeats-without-quorum",
            "a leader without a quorum keeps its last follower from voting",
        ),
        &[
            "--members",
            "5",
            "--faults",
            "bridge=1",
            "--trouble-ms",
            "14000",
            "--workload",
            FEW_CLIENTS,
        ],
    ),
    with(
        code("lost-log-ignored", "a member starts although its log is gone"),
        &["--faults", "lose-log=1", "--workload", FEW_CLIENTS],
    ),
    with(
        code(
            "reverted-log-ignored",
            "a leader never sends again what a follower has lost",
        ),
        &["--faults", "revert=1", "--workload", FEW_CLIENTS],
    ),
    with(
        code(
            "stalled-leader-stays",
            "a leader that gets no work done keeps leading",
        ),
        &[
            "--faults",
            "hung-disk=1",
            "--trouble-ms",
            "12000",
            "--workload",
            FEW_CLIENTS,
        ],
    ),
    with(
        code(
            "reads-trust-the-clock",
            "a leader confirms reads with its own clock instead of a quorum",
        ),
        &[
            "--faults",
            "suspend-leader=1",
            "--fault-pace-ms",
            "4000",
            "--workload",
            FEW_CLIENTS,
        ],
    ),
    with(
        code(
            "expiry-without-quorum",
            "leases expire while the store has no quorum",
        ),
        &[
            "--faults",
            "lose-quorum=1",
            "--trouble-ms",
            "12000",
            "--workload",
            FEW_CLIENTS,
        ],
    ),
    with(
        code(
            "log-purged-during-snapshot",
            "a leader purges the entries that follow a snapshot in flight",
        ),
        &[
            "--faults",
            "slow-snapshot=1",
            "--snapshot-entries",
            "50",
            "--workload",
            FEW_CLIENTS,
        ],
    ),
];

const FEW_CLIENTS: &str =
    "etcd=1,kubernetes=0,leases=0,events=0,watchers=0,pace-ms=100,transfers=0,replacements=0,bulk-kib=0";

/// Bugs of the components above the store. Only whole clusters find them.
pub const CLUSTER_BUGS: &[Bug] = &[
    with(
        code(
            "stale-update-accepted",
            "an object is replaced even if it has changed since it was read",
        ),
        &[
            "--topology",
            "all-in-one",
            "--faults",
            "none",
            "--trouble-ms",
            "5000",
            "--workload",
            "deployments=0,stateful-sets=0,counters=8",
        ],
    ),
    with(
        code(
            "unguarded-write",
            "objects are written without a check that they are unchanged since they were read",
        ),
        &[
            "--topology",
            "all-in-one",
            "--faults",
            "none",
            "--trouble-ms",
            "5000",
            "--workload",
            "deployments=0,stateful-sets=0,counters=0,appliers=8",
        ],
    ),
    with(
        code(
            "cache-skips-at-resumption",
            "a watch cache that resumes its watch of the store skips a revision",
        ),
        &[
            "--topology",
            "single-external",
            "--faults",
            "crash=2,isolate=2",
            "--fault-pace-ms",
            "2000",
        ],
    ),
    with(
        code(
            "assumption-forgotten",
            "the scheduler doesn't count a pod until a watch shows it bound",
        ),
        &[
            "--topology",
            "all-in-one",
            "--faults",
            "none",
            "--workload",
            "deployments=8,stateful-sets=0,counters=0,appliers=0",
        ],
    ),
    with(
        code(
            "lease-taken-early",
            "a candidate takes a lease that hasn't expired",
        ),
        &["--topology", "apart", "--faults", "none", "--trouble-ms", "5000"],
    ),
    with(
        code(
            "unfenced-leader",
            "the writes of a leader that has lost its lease are stored",
        ),
        &[
            "--topology",
            "all-in-one",
            "--faults",
            "none",
            "--leaders",
            "deposed",
            "--workload",
            NO_USERS,
        ],
    ),
    with(
        code(
            "stalled-leader-keeps-lease",
            "no standby replaces a scheduler that only renews its lease",
        ),
        &[
            "--topology",
            "apart",
            "--faults",
            "none",
            "--leaders",
            "blind",
            "--workload",
            "deployments=0,stateful-sets=0,counters=0,appliers=0,boats=0,steady=1",
        ],
    ),
    with(
        code(
            "own-disk-limits-all",
            "a member reports the room on its own disk as that of the store",
        ),
        &[
            "--topology",
            "apart",
            "--nodes",
            "1",
            "--faults",
            "filled-disk=1",
            "--trouble-ms",
            "26000",
            "--fault-pace-ms",
            "1000",
            "--budgets",
            "--workload",
            NO_USERS,
        ],
    ),
    with(
        code("garbage-stays", "nothing is deleted with its owner"),
        &["--topology", "single", "--faults", "none"],
    ),
    with(
        code(
            "deletion-confirmed-early",
            "a node agent reports that a pod is gone while its containers are still stopping",
        ),
        &[
            "--topology",
            "single",
            "--faults",
            "none",
            "--workload",
            "deployments=0,stateful-sets=3,counters=0,appliers=0",
        ],
    ),
    with(
        code(
            "deletes-by-force",
            "pods of a lost node are removed before the node confirms that they have ended",
        ),
        &[
            "--topology",
            "single",
            "--faults",
            "exile=1",
            "--workload",
            "deployments=0,stateful-sets=3,counters=0,appliers=0",
        ],
    ),
    with(
        code("rollout-takes-all", "a roll-out ignores `maxUnavailable`"),
        &[
            "--topology",
            "single",
            "--faults",
            "none",
            "--workload",
            "deployments=3,stateful-sets=0,counters=0,appliers=0",
        ],
    ),
    with(
        code("parallelism-ignored", "a Job starts all its pods at once"),
        &tenant_alone("jobs"),
    ),
    with(
        code("cron-runs-overlap", "a CronJob ignores `concurrencyPolicy`"),
        &tenant_alone("cron-jobs"),
    ),
    with(
        code("daemons-replaced-at-once", "a DaemonSet ignores `maxUnavailable`"),
        &tenant_alone("daemon-sets"),
    ),
    with(
        code(
            "endpoints-always-ready",
            "every pod with an address is a ready endpoint",
        ),
        &tenant_alone("services"),
    ),
    with(
        code(
            "lost-pod-deleted-early",
            "a silent node's pod is deleted before its replacement is ready",
        ),
        &applications("--faults=exile=1"),
    ),
    with(
        code(
            "single-writer-replaced",
            "a pod that must run once is replaced while its node is silent",
        ),
        &applications("--faults=exile=1"),
    ),
    with(
        code(
            "last-endpoints-dropped",
            "a Service loses its last endpoint after a few missed heartbeats",
        ),
        &applications("--faults=exile=1"),
    ),
    with(
        code(
            "status-from-memory",
            "an agent doesn't repeat a pod's status that was overwritten",
        ),
        &applications("--faults=none"),
    ),
    with(
        code("claim-unprotected", "a claim is deleted while a pod uses it"),
        &tenant_alone("volumes"),
    ),
    with(
        code("definition-leaves-objects", "a CRD goes without its objects"),
        &tenant_alone("definitions"),
    ),
    with(
        code(
            "webhook-patch-dropped",
            "a webhook's patch is applied only in dry runs",
        ),
        &tenant_alone("webhooks"),
    ),
    with(
        code("eviction-ignores-budget", "evictions ignore PodDisruptionBudgets"),
        &tenant_alone("drains"),
    ),
    with(
        code(
            "namespace-leaves-objects",
            "a namespace goes without its contents",
        ),
        &tenant_alone("namespaces"),
    ),
    with(
        code(
            "clean-up-outlives-definition",
            "an API server goes on deleting the objects of a CRD that another one has finalized",
        ),
        &[
            "--topology=ha-stacked-3",
            "--nodes=1",
            "--faults=none",
            "--trouble-ms=8000",
            "--editors=0",
            "--workload",
            NO_USERS,
            "--tenants=definitions",
        ],
    ),
    with(
        code(
            "namespace-goes-at-once",
            "a namespace doesn't wait for creations that are in progress",
        ),
        &tenant_alone("namespaces"),
    ),
    with(
        code("quota-not-charged", "creations aren't charged to quotas"),
        BOATS_ALONE,
    ),
    with(
        code(
            "webhook-fails-open",
            "requests are allowed if a webhook doesn't answer",
        ),
        BOATS_ALONE,
    ),
    with(
        code(
            "silent-watches",
            "an API server that has lost the store keeps its watches open",
        ),
        &[
            "--topology",
            "ha-stacked-3",
            "--nodes",
            "1",
            "--faults",
            "strand=1",
            "--trouble-ms",
            "26000",
            "--editors",
            "0",
            "--workload",
            NO_USERS,
        ],
    ),
    with(
        code(
            "unknown-write-repeated",
            "an API server repeats a write whose outcome it doesn't know",
        ),
        &[
            "--topology",
            "single-external",
            "--nodes",
            "1",
            "--faults",
            "resets=1",
            "--victims",
            "store",
            "--fault-pace-ms",
            "500",
            "--trouble-ms",
            "10000",
            "--editors",
            "8",
            "--workload",
            NO_USERS,
        ],
    ),
    with(
        code(
            "restore-keeps-identity",
            "a recovered store has the ids of the one that it replaces",
        ),
        &["--topology", "ha-stacked-3", "--recovery", "restore"],
    ),
    with(
        code(
            "revisions-reused",
            "a recovered store continues at the revision of its data",
        ),
        &["--topology", "ha-stacked-3", "--recovery", "reset-quorum"],
    ),
];

const NO_USERS: &str = "deployments=0,stateful-sets=0,counters=0,appliers=0,boats=0";

/// One round of one tenant, without faults.
const fn tenant_alone(tenant: &'static str) -> [&'static str; 8] {
    [
        "--topology=single",
        "--faults=none",
        "--trouble-ms=0",
        "--editors=0",
        "--workload",
        NO_USERS,
        "--tenants",
        tenant,
    ]
}

/// The arguments for the tenant `applications` alone, with these faults of its nodes.
const fn applications(faults: &'static str) -> [&'static str; 9] {
    [
        "--topology=single",
        "--nodes=2",
        faults,
        "--victims=node",
        "--trouble-ms=28000",
        "--editors=0",
        "--workload",
        NO_USERS,
        "--tenants=applications",
    ]
}

const BOATS_ALONE: &[&str] = &[
    "--topology",
    "single",
    "--faults",
    "none",
    "--workload",
    "deployments=0,stateful-sets=0,counters=0,appliers=0,boats=5",
];

/// Bugs that the bootstrap simulations must find.
pub const BOOTSTRAP_BUGS: &[Bug] = &[
    code(
        "founding-beside-a-cluster",
        "members with empty disks bootstrap a store as soon as they have a quorum, even if others have data",
    ),
    code(
        "foundings-share-an-identity",
        "every store that is founded or restored with the same flags has the same id",
    ),
];

/// The bug with this name.
///
/// # Errors
/// When there is none. The error lists the known ones.
pub fn find(name: &str) -> anyhow::Result<&'static Bug> {
    let all = || BUGS.iter().chain(CLUSTER_BUGS).chain(BOOTSTRAP_BUGS);
    all().find(|bug| bug.name == name).with_context(|| {
        let known: Vec<&str> = all().map(|bug| bug.name).collect();
        format!("unknown bug `{name}`; the known ones are {}", known.join(" "))
    })
}

/// A bug counts as missed after this many worlds.
pub const TRIES: u64 = 40;
/// The first seed with which a bug is searched.
pub const FIRST_SEED: u64 = 1;
