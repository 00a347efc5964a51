//! Connects to the cluster that a command's flags select.

use crate::cluster::Cluster;
use crate::visitor::UserAccess;
use trireme_machines::access::Access;
use trireme_machines::cli::{Cluster as Which, Target};

/// # Errors
/// When there is no such cluster, or its keys can't be read.
pub fn open(target: &Target) -> anyhow::Result<Access> {
    match target.cluster() {
        Which::Local(profile) => match UserAccess::of(&profile)? {
            Some(visitor) => visitor.access(),
            None => Cluster::open(&profile)?.access(),
        },
        Which::Any(file) => Access::by_kubeconfig(&file),
    }
}
