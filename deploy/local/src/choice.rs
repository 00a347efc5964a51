//! Chooses the cluster that a command acts on. `rule` decides, from the flags, the command's `usage` and
//! the `facts` of this machine.

mod facts;
mod rule;
#[cfg(test)]
mod tests;
mod usage;

pub use crate::context::names;

use crate::sandbox::{self, Invocation};
use rule::{Flags, Refusal, Usage};
use std::ffi::OsString;
use trireme_client::advice;
use trireme_config::kubeconfig::Source;
use trireme_host::output::printable;
use trireme_machines::chosen::{self, Cluster};

/// Chooses the cluster of this process. Returns the local cluster that the command works on, if any.
///
/// # Errors
/// When the command needs files that this machine doesn't have for the cluster that the flags name.
pub fn make(invocation: &Invocation) -> anyhow::Result<Option<String>> {
    if !invocation.takes("profile") {
        return Ok(None);
    }
    let flags = flags(invocation);
    let facts = facts::gather(&flags);
    let choice = rule::choose(&flags, usage::classify(invocation), &facts)
        .map_err(|refusal| refusal.of_command(&invocation.needs.words))?;
    chosen::set(choice.cluster.clone());
    if !usage::needs_cluster(invocation) {
        return Ok(None);
    }
    // The command that entered the sandbox has warned already.
    if let Some(warning) = choice.warning.filter(|_| !sandbox::is_inside()) {
        eprintln!("warning: {}", printable(&warning.to_string()));
    }
    let has_name = match &choice.cluster {
        // A worker has no `admin.conf`.
        Cluster::Any(source) => source.is_given() && source.file.as_ref().is_none_or(|file| file.exists()),
        Cluster::Local(_) => true,
    };
    if has_name && !rule::is_obvious(&flags, &facts) {
        advice::set(names(&choice.cluster));
    } else if let Cluster::Local(_) = choice.cluster {
        advice::set(advice::Names {
            trireme: Vec::new(),
            kubectl: Vec::new(),
            is_local: true,
        });
    }
    Ok(match choice.cluster {
        Cluster::Local(name) => Some(name),
        // The operator's process needs the network of the cluster.
        Cluster::Any(Source { file: None, .. }) if invocation.is(&["chaos", "operator"]) => {
            facts.context.and_then(|context| context.own_cluster())
        }
        Cluster::Any(_) => None,
    })
}

/// Handles `-p NAME` before a command that would ignore `TRIREME_PROFILE` on a server. Returns the flag to append
/// to the command, or refuses one that can only act on this machine.
pub(crate) fn check_leading_profile(name: &str, command: &[OsString]) -> anyhow::Result<Option<String>> {
    let words = Vec::from_iter(command.iter().map(|word| word.to_string_lossy().into_owned()));
    match usage::listed(&words) {
        Some(Usage::Machine) => Err(Refusal::Local(name.to_owned()).of_command(&words).into()),
        Some(Usage::KeyChanges) => Ok(Some(format!("--profile={name}"))),
        _ => Ok(None),
    }
}

/// Whether the command that has this path refuses every local cluster.
pub fn acts_on_this_machine(path: &str) -> bool {
    let words = Vec::from_iter(path.split(' ').map(str::to_owned));
    matches!(usage::listed(&words), Some(Usage::Machine))
}

fn flags(invocation: &Invocation) -> Flags {
    if std::env::var_os(crate::keys::ON_SERVER).is_some() {
        return Flags::default();
    }
    Flags {
        source: invocation.source.clone(),
        pki: invocation.pki.clone(),
        profile: invocation.profile.clone(),
        is_profile_binding: invocation.has("profile") || usage::is_tied_to_machine(invocation),
    }
}
