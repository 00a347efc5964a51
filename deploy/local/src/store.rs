//! `trireme store`, for the cluster of this machine or a local one.

use crate::{access, cluster};
use trireme_machines::cli::Cluster as Which;
use trireme_machines::cli::operations::Store;
use trireme_machines::topology::command;

pub async fn run(store: &Store) -> anyhow::Result<()> {
    match store {
        Store::Move { to, target } => {
            if let Which::Local(name) = target.cluster() {
                return cluster::move_store(&name, *to).await;
            }
            let connect = || access::open(target);
            command::begin(&connect, *to).await?;
            for name in command::watch(&connect, *to).await? {
                println!("{name} has left the store; `trireme leave` on it deletes its data and keys");
            }
            Ok(())
        }
        Store::Shrink { target } => command::shrink(&|| access::open(target)).await,
    }
}
