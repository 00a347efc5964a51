//! The rule that chooses a cluster.
//!
//! - `--kubeconfig` and `--context` come first, then the profile, `--pki`, and the command's default.
//! - A cluster that a flag names is never replaced by a default, even if it doesn't exist.
//! - The user is warned of a flag that loses, and of a default that isn't kubectl's current cluster.
//!
//! A command that needs a machine's files fails if the flags name a cluster whose files aren't here. One that
//! can't act on a local cluster refuses `-p`, and ignores `TRIREME_PROFILE`.

use crate::needs::{Instead, Usage};
use crate::profile;
use std::path::{Path, PathBuf};
use trireme_config::kubeconfig::Source;
use trireme_machines::chosen::Cluster;
use trireme_machines::cli::{DEFAULT_PKI, DEFAULT_PROFILE};

/// What the user has given; it contains no defaults.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Flags {
    pub source: Source,
    pub pki: Option<PathBuf>,
    pub profile: Option<String>,
    /// Otherwise, commands that act only on this machine ignore the profile.
    pub is_profile_binding: bool,
}

pub struct Facts {
    pub machine: Machine,
    pub default: DefaultCluster,
    /// The context that the flags name, or else kubectl's current one.
    pub context: Option<Context>,
    /// The current context of the user who invoked sudo. It causes warnings, but chooses nothing.
    pub before_sudo: Option<Context>,
}

/// What the machine's directory of keys makes of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Machine {
    Nothing,
    HasKeys,
    /// A worker or a store member.
    Member,
    /// It may be a server, so the user gets a permission error and not another cluster.
    Unreadable,
    Server,
}

/// The local cluster with the default name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DefaultCluster {
    Absent,
    OfRoot,
    Sandboxed,
    Simulated,
}

pub struct Context {
    /// `None` if the kubeconfig can't be read.
    pub name: Option<String>,
    pub leads_to: Place,
    /// Whether that is the cluster of this machine. In `node ssh`, it is a local cluster too.
    pub has_machine: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Place {
    Machine,
    Local(String),
    Elsewhere,
}

pub struct Choice {
    pub cluster: Cluster,
    pub warning: Option<Warning>,
}

#[derive(Debug, thiserror::Error)]
pub enum Warning {
    #[error("using {chosen}, not kubectl's current context `{context}`; {flags} selects a cluster")]
    NotCurrent {
        chosen: Place,
        context: String,
        flags: &'static str,
    },
    #[error("using {chosen}, and ignoring {ignored}")]
    Ignored { chosen: Place, ignored: String },
}

#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error(
        "this command needs the files of one of the cluster's machines, and the context `{0}` isn't known to \
         lead to this one; run it there, without --kubeconfig and --context"
    )]
    Elsewhere(String),
    #[error(
        "failed to read the context that --kubeconfig or --context names; `kubectl config get-contexts` lists them"
    )]
    Unreadable,
    #[error("this command acts on the machine that it runs on, and not on the local cluster `{0}`{remedy}", remedy = remedy(.0, *.1))]
    Local(String, Instead),
    #[error(
        "--pki acts on the keys in a directory, and not on the local cluster `{0}`; leave out one of the flags"
    )]
    TwoClusters(String),
}

fn remedy(name: &str, instead: Instead) -> String {
    match instead {
        Instead::Nothing => String::new(),
        Instead::SaveBackup => format!(
            "; to back that up, write a passphrase of your choice to a file, and run \
             `trireme backup save BACKUP -p {name} --key-file FILE`"
        ),
        Instead::DeleteNode => {
            format!("; `trireme node delete -p {name} NAME` removes one of its nodes or servers")
        }
        Instead::ShowStatus => format!("; `trireme status -p {name}` and `trireme why -p {name}` check that"),
    }
}

pub fn choose(flags: &Flags, usage: Usage, facts: &Facts) -> Result<Choice, Refusal> {
    let is_named = flags.source.is_given() || flags.is_profile_binding;
    let usage = match usage {
        Usage::KeyChanges if !is_named && facts.machine != Machine::Nothing => {
            Usage::Machine(Instead::Nothing)
        }
        other => other,
    };
    let by_flag = if flags.source.is_given() {
        Some(choose_by_context(flags, usage, facts)?)
    } else {
        choose_by_name(flags, usage)?
    };
    let is_default = by_flag.is_none();
    let way = by_flag.unwrap_or_else(|| default(usage, facts));
    let context = facts.context.as_ref();
    let chosen = match (&way, context) {
        (Place::Elsewhere, Some(context)) => context.leads_to.clone(),
        _ => way.clone(),
    };
    let warning = ignored(flags, &chosen).or_else(|| {
        let current = facts
            .current()
            .filter(|context| is_default && !context.is_at(&chosen))?;
        let flags = match usage {
            Usage::Switch => return None,
            Usage::Local => "-p",
            Usage::Machine(_) => "--context or --pki",
            _ => "--context, -p or --pki",
        };
        Some(Warning::NotCurrent {
            chosen,
            context: current.name.clone()?,
            flags,
        })
    });
    let cluster = match way {
        Place::Machine => Cluster::for_machine(flags.directory()),
        Place::Local(name) => Cluster::Local(name),
        Place::Elsewhere if is_default => Cluster::Any(Source {
            file: None,
            context: context.and_then(|context| context.name.clone()),
        }),
        Place::Elsewhere => Cluster::Any(flags.source.clone()),
    };
    Ok(Choice { cluster, warning })
}

/// Whether there is only one cluster that commands could mean, so that advice needn't name it.
pub fn is_obvious(flags: &Flags, facts: &Facts) -> bool {
    let only = default(Usage::Programs, facts);
    *flags == Flags::default()
        && (facts.machine == Machine::Nothing || facts.default == DefaultCluster::Absent)
        && facts
            .context
            .iter()
            .chain(&facts.before_sudo)
            .all(|context| context.leads_to == only)
}

/// Here and in [`default`], `Elsewhere` means that the command goes through the context.
fn choose_by_context(flags: &Flags, usage: Usage, facts: &Facts) -> Result<Place, Refusal> {
    let context = facts.context.as_ref().ok_or(Refusal::Unreadable)?;
    Ok(match (usage, &context.leads_to) {
        (Usage::User, _) => Place::Elsewhere,
        (Usage::Machine(instead), Place::Local(name)) => return Err(Refusal::Local(name.clone(), instead)),
        (Usage::Keys | Usage::KeyChanges | Usage::Programs | Usage::Machine(_), Place::Elsewhere) => {
            return Err(context
                .name
                .clone()
                .map_or(Refusal::Unreadable, Refusal::Elsewhere));
        }
        (Usage::Store, Place::Machine) if facts.machine != Machine::Server => Place::Elsewhere,
        (Usage::Store | Usage::Keys | Usage::KeyChanges | Usage::Programs | Usage::Machine(_), place) => {
            place.clone()
        }
        // Any other context or file may have a user with fewer rights.
        (Usage::Administrator | Usage::Images, _) if flags.source.file.is_some() => Place::Elsewhere,
        _ => context.own_cluster().map_or(Place::Elsewhere, Place::Local),
    })
}

fn choose_by_name(flags: &Flags, usage: Usage) -> Result<Option<Place>, Refusal> {
    Ok(match (&flags.profile, usage) {
        (Some(name), Usage::Machine(instead)) if flags.is_profile_binding => {
            return Err(Refusal::Local(name.clone(), instead));
        }
        (Some(name), Usage::KeyChanges) if flags.is_profile_binding && flags.pki.is_some() => {
            return Err(Refusal::TwoClusters(name.clone()));
        }
        _ if flags.pki.is_some()
            && (flags.profile.is_none()
                || matches!(usage, Usage::Keys | Usage::KeyChanges | Usage::Machine(_))) =>
        {
            Some(Place::Machine)
        }
        (_, Usage::Machine(_)) => None,
        (profile, _) => profile.clone().map(Place::Local),
    })
}

/// The defaults differ between commands, because scripts rely on them.
fn default(usage: Usage, facts: &Facts) -> Place {
    let local = || Place::Local(DEFAULT_PROFILE.to_owned());
    let machine_from = |least| {
        // Only a server that the user can read comes before the user's own cluster.
        let least = if facts.default == DefaultCluster::Sandboxed {
            Machine::Server
        } else {
            least
        };
        if facts.machine >= least {
            Place::Machine
        } else {
            local()
        }
    };
    match usage {
        Usage::Local | Usage::Switch => local(),
        Usage::Machine(_) => Place::Machine,
        Usage::Images if facts.default == DefaultCluster::OfRoot => local(),
        Usage::Services if facts.default != DefaultCluster::Absent => local(),
        Usage::User | Usage::Services if facts.context.is_some() => Place::Elsewhere,
        Usage::Keys | Usage::KeyChanges if facts.default == DefaultCluster::Absent => Place::Machine,
        Usage::Keys | Usage::KeyChanges => machine_from(Machine::HasKeys),
        Usage::Programs => machine_from(Machine::Member),
        Usage::User | Usage::Administrator | Usage::Images | Usage::Services | Usage::Store => {
            machine_from(Machine::Unreadable)
        }
    }
}

fn ignored(flags: &Flags, chosen: &Place) -> Option<Warning> {
    let ignored = match &flags.profile {
        Some(name) if *chosen != Place::Local(name.clone()) => format!("the profile `{name}`"),
        _ if flags.pki.is_some() && *chosen != Place::Machine => "--pki".to_owned(),
        _ => return None,
    };
    Some(Warning::Ignored {
        chosen: chosen.clone(),
        ignored,
    })
}

impl Facts {
    fn current(&self) -> Option<&Context> {
        self.before_sudo.as_ref().or(self.context.as_ref())
    }
}

impl Flags {
    /// The directory with this machine's keys.
    pub fn directory(&self) -> &Path {
        self.pki.as_deref().unwrap_or(Path::new(DEFAULT_PKI))
    }
}

impl Context {
    fn is_at(&self, place: &Place) -> bool {
        self.leads_to == *place || (self.has_machine && *place == Place::Machine)
    }

    /// Returns the local cluster that has written this context.
    pub fn own_cluster(&self) -> Option<String> {
        match &self.leads_to {
            Place::Local(name) if self.name == Some(profile::context(name)) => Some(name.clone()),
            _ => None,
        }
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Machine => write!(f, "this machine's cluster"),
            Self::Local(name) => write!(f, "the local cluster `{name}`"),
            Self::Elsewhere => write!(f, "the cluster of the kubeconfig"),
        }
    }
}
