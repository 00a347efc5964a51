//! Connects to the cluster that a command's flags select.

use crate::cluster::Cluster;
use crate::visitor::UserAccess;
use crate::{enclosure, simulated};
use kubeclient::Credentials;
use trireme_config::kubeconfig::{self, Selection};
use trireme_config::pki::{Holder, Pki};
use trireme_machines::access::{Access, is_of_machine};
use trireme_machines::cli::{Cluster as Which, Target};

/// # Errors
/// When there is no such cluster, or its keys can't be read.
pub fn open(target: &Target) -> anyhow::Result<Access> {
    match target.cluster() {
        Which::Local(profile) if simulated::exists(&profile) => {
            Access::remote(&simulated::Cluster::open(&profile)?.entry()?)
        }
        Which::Local(profile) => match UserAccess::of(&profile)? {
            Some(visitor) => visitor.access(),
            None => Cluster::open(&profile)?.access(),
        },
        Which::Any(source) => Access::of(&source),
    }
}

/// Returns the chosen cluster's context, with the user's own credentials.
///
/// # Errors
/// When there is no such cluster or context, or a selected local cluster isn't running.
pub fn as_user(target: &Target) -> anyhow::Result<Selection> {
    let profile = match target.cluster() {
        Which::Any(source) => return source.select(),
        Which::Local(profile) => profile,
    };
    let access = if let Some(cluster) = simulated::Cluster::find(&profile)? {
        cluster.entry()?
    } else if let Some(visitor) = UserAccess::of(&profile)? {
        visitor.ensure_started()?;
        visitor.entry
    } else {
        let cluster = Cluster::open(&profile)?;
        cluster.ensure_serving()?;
        let pki = Pki::new(&cluster.profile.pki());
        kubeconfig::Access {
            server: enclosure::api_address(&cluster.profile),
            ca_pem: pki.ca()?,
            credentials: Credentials::Certificate(pki.identity(Holder::Admin)?),
        }
    };
    Ok(Selection {
        context: crate::profile::context(&profile),
        namespace: None,
        access,
    })
}

/// Connects to a selected cluster with its keys, if they are on this machine and readable.
/// They give access to the store's members while no API server responds.
///
/// # Errors
/// When it is a local cluster that isn't running.
pub fn with_keys(selection: &Selection, target: &Target) -> anyhow::Result<Access> {
    let entry = &selection.access;
    let own = target.pki.join("admin.conf");
    if kubeconfig::read(&own).is_ok_and(|own| own.ca_pem == entry.ca_pem)
        && is_of_machine(&selection.destination(), &target.pki)
    {
        return Access::by_kubeconfig(&own);
    }
    if let Some(name) = crate::profile::of_context(&selection.context)
        && let Ok(cluster) = Cluster::open(name)
        && enclosure::api_address(&cluster.profile) == entry.server
    {
        return cluster.access();
    }
    if let Some(name) = crate::profile::of_context(&selection.context)
        && let Some(cluster) = simulated::Cluster::find(name)?
        && cluster.api_address().to_string() == entry.server
    {
        return Access::remote(&cluster.entry()?);
    }
    Access::remote(entry)
}
