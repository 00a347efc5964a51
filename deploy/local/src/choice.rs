//! Chooses the cluster that a command acts on. `rule` decides, from the flags, the command's [needs](Needs) and
//! the `facts` of this machine.

mod facts;
mod rule;
#[cfg(test)]
mod tests;

pub use crate::context::names;

use crate::needs::{Instead, Needs, Subject, Usage, Visit};
use crate::sandbox;
use clap::ArgMatches;
use clap::parser::ValueSource;
use rule::{Flags, Refusal};
use trireme_client::advice;
use trireme_config::kubeconfig::Source;
use trireme_host::output::printable;
use trireme_machines::chosen::{self, Cluster};

/// Chooses the cluster of this process. Returns the local cluster that the command works on, if any.
/// `arguments` are those of the innermost subcommand.
///
/// # Errors
/// When the command needs files that this machine doesn't have for the cluster that the flags name.
pub fn make(needs: &Needs, arguments: &ArgMatches) -> anyhow::Result<Option<String>> {
    let (usage, flags) = match needs.cluster {
        Subject::Nothing => return Ok(None),
        Subject::ThisMachine(instead) => {
            let refusal = given(arguments, "profile").map(|name| Refusal::Local(name, instead));
            return refusal.map_or(Ok(None), |refusal| Err(refusal.into()));
        }
        Subject::Cluster(usage) | Subject::UnusedCluster(usage) => (usage, flags(arguments)),
        Subject::OwnCluster => {
            let flags = Flags {
                is_profile_binding: true,
                ..flags(arguments)
            };
            (Usage::Machine(Instead::Nothing), flags)
        }
    };
    let facts = facts::gather(&flags);
    let choice = rule::choose(&flags, usage, &facts)?;
    chosen::set(choice.cluster.clone());
    if let Subject::UnusedCluster(_) = needs.cluster {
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
        Cluster::Any(Source { file: None, .. }) if needs.visit == Visit::OperatorTest => {
            facts.context.and_then(|context| context.own_cluster())
        }
        Cluster::Any(_) => None,
    })
}

/// Reads the flags of a [`Target`](trireme_machines::cli::Target) from the parser's result, because only that
/// tells a default from what the user has given.
fn flags(arguments: &ArgMatches) -> Flags {
    if std::env::var_os(crate::keys::ON_SERVER).is_some() {
        return Flags::default();
    }
    Flags {
        source: Source {
            file: given(arguments, "kubeconfig"),
            context: given(arguments, "context"),
        },
        pki: given(arguments, "pki"),
        profile: given(arguments, "profile"),
        is_profile_binding: arguments.value_source("profile") == Some(ValueSource::CommandLine),
    }
}

/// Returns the value of a flag, unless it is the default or the command has no such flag.
fn given<T: Clone + Send + Sync + 'static>(arguments: &ArgMatches, id: &str) -> Option<T> {
    let value = arguments.try_get_one::<T>(id).ok()??;
    (arguments.value_source(id) != Some(ValueSource::DefaultValue)).then(|| value.clone())
}
