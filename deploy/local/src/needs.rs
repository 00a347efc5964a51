//! What a command needs before it runs: which cluster, and whether it enters that cluster's sandbox.
//!
//! The binary states this for each command, in one exhaustive `match`. [`crate::choice`] and [`crate::sandbox`]
//! act on it, so neither knows any command by its name.

pub use trireme_launcher::Purpose;

use crate::cli::minikube::Driver;

#[derive(Debug, Default)]
pub struct Needs {
    pub cluster: Subject,
    pub visit: Visit,
    /// What the command needs of its user's machine, if it runs in a sandbox.
    pub client: trireme_launcher::Needs,
}

/// What a command acts on.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// It acts on no cluster, and ignores `-p`.
    #[default]
    Nothing,
    /// It sets up, checks, repairs or runs this machine, and has no flags that select a cluster.
    ThisMachine(Instead),
    /// Its flags or its defaults select a cluster.
    Cluster(Usage),
    /// It takes the flags that select a cluster, but its other flags make it work without one.
    UnusedCluster(Usage),
    /// A flag ties it to this machine, so it refuses `TRIREME_PROFILE` too. A token for servers, for example,
    /// carries the machine's keys.
    OwnCluster,
}

/// What a command needs of a cluster, and which one it takes by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// The API, as the user and in the namespace of the context.
    User,
    /// The API.
    Administrator,
    Images,
    Services,
    /// A server's keys, which may also lie beside the kubeconfig.
    Store,
    /// The keys of this machine or of a local cluster. `--pki` comes before `-p`.
    Keys,
    /// Like `Keys`, but a machine that has keys ignores `TRIREME_PROFILE`, so that a forgotten variable doesn't
    /// send a revocation to another cluster.
    KeyChanges,
    /// The programs of this machine or of a local cluster.
    Programs,
    /// The files of this machine.
    Machine(Instead),
    /// A local cluster.
    Local,
    /// A local cluster, whatever kubectl's context is. The command replaces or overrides that.
    Switch,
}

/// What does the job for a local cluster, in place of a command that acts only on this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Instead {
    Nothing,
    SaveBackup,
    DeleteNode,
    ShowStatus,
}

/// How a command uses the sandbox of a cluster that has one.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Visit {
    #[default]
    Inside,
    /// It needs the user's desktop or container engine, and reaches the cluster through forwarded ports.
    Outside,
    /// It creates the sandbox if there is none.
    Start { driver: Option<Driver>, has_disks: bool },
    /// It removes the sandbox afterwards.
    Delete,
    /// It runs inside, and its exit code is a verdict.
    ChaosRun,
    /// Like `ChaosRun`. It also enters the sandbox if only kubectl's context selects the cluster, because the
    /// operator's process needs the cluster's network.
    OperatorTest,
}

impl Visit {
    pub(crate) fn starts(self) -> bool {
        matches!(self, Self::Start { .. })
    }

    pub(crate) fn deletes(self) -> bool {
        self == Self::Delete
    }

    pub(crate) fn driver(self) -> Option<Driver> {
        match self {
            Self::Start { driver, .. } => driver,
            _ => None,
        }
    }
}
