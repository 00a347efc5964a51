//! Finds the clusters among which a command chooses. It only reads files, and runs no credential plugin.

use super::rule::{Context, DefaultCluster, Facts, Flags, Machine, Place};
use crate::{context, driver, profile, sandbox, simulated};
use std::path::Path;
use trireme_config::kubeconfig::{self, Destination, Source};
use trireme_config::machine::{Part, admin_conf, config};
use trireme_machines::access;
use trireme_machines::cli::DEFAULT_PROFILE;

pub fn gather(flags: &Flags) -> Facts {
    let before_sudo = match kubeconfig::paths().as_deref() {
        Ok([for_user, _of_root]) => read(&Source::from_file(for_user), flags),
        _ => None,
    };
    Facts {
        machine: machine(flags.directory()),
        default: default_cluster(),
        context: read(&flags.source, flags),
        before_sudo: before_sudo.filter(|context| context.name.is_some()),
    }
}

fn read(source: &Source, flags: &Flags) -> Option<Context> {
    match source.destination() {
        Ok(found) => found.map(|destination| Context {
            leads_to: place(&destination, flags),
            has_machine: access::is_of_machine(&destination, flags.directory()),
            name: Some(destination.context),
        }),
        // A command that uses the context reports the error.
        Err(_) => Some(Context {
            name: None,
            leads_to: Place::Elsewhere,
            has_machine: false,
        }),
    }
}

fn machine(pki: &Path) -> Machine {
    let has = |part| config(pki, part).exists();
    match admin_conf(pki).try_exists() {
        Ok(true) => Machine::Server,
        Err(_) => Machine::Unreadable,
        _ if has(Part::Server) || has(Part::Agent) => Machine::Member,
        _ if pki.read_dir().is_ok_and(|mut files| files.next().is_some()) => Machine::HasKeys,
        _ => Machine::Nothing,
    }
}

fn default_cluster() -> DefaultCluster {
    let name = DEFAULT_PROFILE;
    if sandbox::exists(name) {
        DefaultCluster::Sandboxed
    } else if simulated::exists(name) {
        DefaultCluster::Simulated
    } else if context::is_of_root(name) {
        DefaultCluster::OfRoot
    } else {
        DefaultCluster::Absent
    }
}

/// A context's name proves nothing: a server's `admin.conf` has that of the default local cluster.
fn place(destination: &Destination, flags: &Flags) -> Place {
    let names = [
        profile::name_in_context(&destination.context),
        flags.profile.as_deref(),
        Some(DEFAULT_PROFILE),
    ];
    match names
        .into_iter()
        .flatten()
        .find(|name| driver::find(name).is_at(destination))
    {
        Some(name) => Place::Local(name.to_owned()),
        None if access::is_of_machine(destination, flags.directory()) => Place::Machine,
        None => Place::Elsewhere,
    }
}
