//! Known bugs that a simulation can inject into a component, to prove that the simulation detects them.
//!
//! A component calls [`InjectedBug::is`] at the place where the bug would be. Without the feature
//! `simulation`, the call returns a constant `false`, so a release contains neither the bugs nor their names.

/// The bug that is injected into a component, if any.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct InjectedBug {
    #[cfg(feature = "simulation")]
    bug: Option<Bug>,
}

impl InjectedBug {
    /// No injected bug.
    pub const NONE: Self = Self {
        #[cfg(feature = "simulation")]
        bug: None,
    };

    /// Selects the bug to inject by `name`, as given on a simulation's command line.
    ///
    /// # Panics
    /// When no bug has that name.
    #[cfg(feature = "simulation")]
    pub fn with(name: &str) -> Self {
        let bug = Bug::named(name);
        assert!(bug.is_some(), "no bug is called {name}");
        Self { bug }
    }

    /// Whether this bug is injected.
    #[cfg(feature = "simulation")]
    pub fn is(self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// Whether this bug is injected.
    #[cfg(not(feature = "simulation"))]
    #[inline(always)]
    pub const fn is(self, _: Bug) -> bool {
        false
    }
}

macro_rules! bugs {
    ($($bug:ident = $name:literal,)*) => {
        /// A bug that can be injected. Each is described in the simulation that has to find it.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Bug {
            $($bug,)*
        }

        #[cfg(feature = "simulation")]
        impl Bug {
            fn named(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$bug),)*
                    _ => None,
                }
            }
        }
    };
}

bugs! {
    AckBeforeSync = "ack-before-sync",
    AppliedIndexLost = "applied-index-lost",
    AssumptionForgotten = "assumption-forgotten",
    CacheSkipsAtResumption = "cache-skips-at-resumption",
    ClaimUnprotected = "claim-unprotected",
    CleanUpOutlivesDefinition = "clean-up-outlives-definition",
    CompactionHidesGap = "compaction-hides-gap",
    ConditionsIgnored = "conditions-ignored",
    CronRunsOverlap = "cron-runs-overlap",
    DaemonsReplacedAtOnce = "daemons-replaced-at-once",
    DefinitionLeavesObjects = "definition-leaves-objects",
    DeletesByForce = "deletes-by-force",
    DeletionConfirmedEarly = "deletion-confirmed-early",
    DevicesForgotten = "devices-forgotten",
    EarlyProgress = "early-progress",
    EndpointsAlwaysReady = "endpoints-always-ready",
    EvictionIgnoresBudget = "eviction-ignores-budget",
    ExpiryByExLeader = "expiry-by-ex-leader",
    ExpiryWithoutQuorum = "expiry-without-quorum",
    FixedRaftDeadlines = "fixed-raft-deadlines",
    FixedTransferDeadline = "fixed-transfer-deadline",
    BootstrapBesideACluster = "founding-beside-a-cluster",
    FoundingsShareAnIdentity = "foundings-share-an-identity",
    GarbageStays = "garbage-stays",
    HeartbeatsWithoutQuorum = "heartbeats-without-quorum",
    LastEndpointsDropped = "last-endpoints-dropped",
    LeaseCutByNewLeader = "lease-cut-by-new-leader",
    LeasesStartAgain = "leases-start-again",
    LeaseTakenEarly = "lease-taken-early",
    LogFileReusedTooEarly = "log-file-reused-too-early",
    LogPurgedDuringSnapshot = "log-purged-during-snapshot",
    LogPurgedTooEarly = "log-purged-too-early",
    LostLogIgnored = "lost-log-ignored",
    LostPodDeletedEarly = "lost-pod-deleted-early",
    NamespaceGoesAtOnce = "namespace-goes-at-once",
    NamespaceLeavesObjects = "namespace-leaves-objects",
    OwnDiskLimitsAll = "own-disk-limits-all",
    ParallelismIgnored = "parallelism-ignored",
    PreviousValueMissing = "previous-value-missing",
    QuotaNotCharged = "quota-not-charged",
    ReadsTrustTheClock = "reads-trust-the-clock",
    ReadWithoutBarrier = "read-without-barrier",
    RenewalByExLeader = "renewal-by-ex-leader",
    RenewalNotCounted = "renewal-not-counted",
    RepeatedProposal = "repeated-proposal",
    RestoreKeepsIdentity = "restore-keeps-identity",
    RevertedLogIgnored = "reverted-log-ignored",
    RevisionsReused = "revisions-reused",
    RolloutTakesAll = "rollout-takes-all",
    SilentWatches = "silent-watches",
    SingleWriterReplaced = "single-writer-replaced",
    SplitRevision = "split-revision",
    StaleUpdateAccepted = "stale-update-accepted",
    StalledLeaderStays = "stalled-leader-stays",
    StalledLeaderKeepsLease = "stalled-leader-keeps-lease",
    StatusFromMemory = "status-from-memory",
    SyncsIgnored = "syncs-ignored",
    TornWrites = "torn-writes",
    TrustsWarmCaches = "trusts-warm-caches",
    UncheckedLeaseRead = "unchecked-lease-read",
    UnfencedLeader = "unfenced-leader",
    UnguardedWrite = "unguarded-write",
    UnknownWriteRepeated = "unknown-write-repeated",
    UndecodableCommand = "undecodable-command",
    VoteNotPersisted = "vote-not-persisted",
    VoteRightAfterAStart = "vote-right-after-a-start",
    WatchGapAtResumption = "watch-gap-at-resumption",
    WatchGapAtSnapshot = "watch-gap-at-snapshot",
    WebhookFailsOpen = "webhook-fails-open",
    WebhookPatchDropped = "webhook-patch-dropped",
}
