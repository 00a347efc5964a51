//! Refuses a cluster file that was written for another cluster.

use crate::access::Access;
use crate::backup::server_files::seen_from_here;
use crate::desired::record::Record;
use crate::records;
use anyhow::Context as _;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};
use trireme_config::api::internal_address;
use trireme_config::config_file::cluster::{ClusterFile, ListedMachine, Metadata, Role, values};
use trireme_config::encryption::codec;
use trireme_config::identity::{ClusterId, Identity};
use trireme_config::members::DEDICATED;
use trireme_config::store::StoreClient;

/// The key of the cluster's name. It isn't part of the desired state, so it needs no revision.
const KEY: &str = "/registry/trireme/name";

/// Which files a cluster accepts besides its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterKind {
    /// None.
    Real,
    /// Those of the cluster of which it is a twin or a copy.
    Local,
    /// Any, because `up --config` makes it the twin of that file's cluster.
    Twin,
}

/// What a cluster has learned from the files that it has accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Naming {
    /// A restored copy finds the id of its original here.
    cluster: ClusterId,
    pub name: Option<String>,
    twin_of: Option<ClusterId>,
}

/// A machine of the cluster.
pub(super) struct Joined {
    pub name: String,
    pub role: Role,
    pub has_node: bool,
    pub address: Option<String>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Mismatch {
    #[error("its uid is {0}")]
    Uid(ClusterId),
    #[error("its name is {file:?}, and that of this cluster is {own:?}")]
    Name { file: String, own: String },
    #[error("its name {0:?} is that of the cluster from which this copy was restored")]
    Original(String),
    #[error("this cluster has none of its machines")]
    Machines,
}

/// Reads the identity of the cluster whose server's keys `access` has.
pub(super) async fn identity(access: &Access, record: &Record) -> anyhow::Result<Identity> {
    let own = access.own_server()?.zip(access.keys.as_deref());
    let (server, keys) = own.context("run the command on a server")?;
    let file = server.protection.encryption_provider_config.as_deref();
    let file = file.map(|file| seen_from_here(file, keys, &server.keys.pki));
    // The user may just have edited that file. It seldom concerns namespaces, and has its own check.
    let random = &access.env.random;
    let codec = codec(keys, file.as_deref(), random).or_else(|_| codec(keys, None, random))?;
    record.store.identity(&codec).await
}

/// Returns the name that a file has given to the cluster with this id.
pub async fn name(store: &StoreClient, id: ClusterId) -> anyhow::Result<Option<String>> {
    let naming = Naming::read(store).await?.filter(|naming| naming.cluster == id);
    Ok(naming.and_then(|naming| naming.name))
}

/// Lists the control plane, and then the other nodes.
pub(super) async fn machines(record: &Record, nodes: &[Node]) -> anyhow::Result<Vec<Joined>> {
    let servers = records::current(&record.store).await?.into_iter();
    let mut all: Vec<_> = servers
        .map(|server| Joined {
            name: server
                .name
                .strip_prefix(DEDICATED)
                .unwrap_or(&server.name)
                .to_owned(),
            role: if server.api.is_some() {
                Role::Server
            } else {
                Role::Store
            },
            has_node: nodes.iter().any(|node| node.name_any() == server.name),
            address: Some(server.address),
        })
        .collect();
    // A restored copy lists its original's nodes, without their addresses.
    let is_reachable = |node: &&Node| {
        node.status
            .as_ref()
            .is_some_and(|status| status.addresses.is_some())
    };
    let workers = nodes
        .iter()
        .filter(is_reachable)
        .filter(|node| all.iter().all(|server| server.name != node.name_any()));
    let workers: Vec<_> = workers
        .map(|node| Joined {
            name: node.name_any(),
            role: Role::Node,
            has_node: true,
            address: internal_address(node).map(str::to_owned),
        })
        .collect();
    all.extend(workers);
    Ok(all)
}

impl ClusterKind {
    /// Fails if the file is for another cluster. Returns what to record once it is applied.
    pub(super) async fn check(
        self,
        access: &Access,
        record: &Record,
        file: &ClusterFile,
        machines: &[Joined],
    ) -> anyhow::Result<Option<Naming>> {
        if file.metadata == Metadata::default() && self.knows_machines(file, machines) {
            return Ok(None);
        }
        let identity = identity(access, record).await?;
        let known = Naming::read(&record.store).await?;
        let naming = self.accept(file, &identity, known.as_ref(), machines).map_err(|mismatch| {
            let twin = if self == Self::Local { "; `trireme up --config FILE` makes a twin" } else { "" };
            anyhow::anyhow!(
                "the file is for another cluster: {mismatch}. Nothing was changed. If you do mean this cluster, \
                 set `metadata.uid` to {identity}{twin}"
            )
        })?;
        Ok(naming.filter(|naming| Some(naming) != known.as_ref()))
    }

    fn accept(
        self,
        file: &ClusterFile,
        identity: &Identity,
        known: Option<&Naming>,
        machines: &[Joined],
    ) -> Result<Option<Naming>, Mismatch> {
        let Metadata { name, uid } = &file.metadata;
        let own = known.filter(|known| known.cluster == identity.id);
        let own_name = own.and_then(|own| own.name.clone());
        let twin_of = own.and_then(|own| own.twin_of);
        let is_original = |uid| match twin_of.or(identity.original()) {
            Some(original) => original == uid,
            // The original's file got its uid after the twin was made.
            None => name.is_some() && *name == own_name,
        };
        match (*uid, name, &own_name) {
            _ if self == Self::Twin => {}
            (Some(uid), ..) if uid == identity.id || self == Self::Local && is_original(uid) => {}
            (Some(uid), ..) => return Err(Mismatch::Uid(uid)),
            (None, Some(file), Some(own)) if file != own => {
                return Err(Mismatch::Name {
                    file: file.clone(),
                    own: own.clone(),
                });
            }
            (None, Some(file), None)
                if self == Self::Real && known.is_some_and(|known| known.name == *name) =>
            {
                return Err(Mismatch::Original(file.clone()));
            }
            // The file has the right name, and may list only workers that are yet to join.
            (None, Some(_), Some(_)) if file.with_role(Role::Server).next().is_none() => {}
            _ if !self.knows_machines(file, machines) => return Err(Mismatch::Machines),
            _ => {}
        }
        let original = uid.filter(|uid| *uid != identity.id);
        Ok((name.is_some() || original.is_some()).then(|| Naming {
            cluster: identity.id,
            name: name.clone().or(own_name),
            twin_of: original.or(twin_of),
        }))
    }

    /// Many clusters have an `m1`, so names decide only if the file has no address of a known machine.
    fn knows_machines(self, file: &ClusterFile, machines: &[Joined]) -> bool {
        let compare = |listed: &ListedMachine| {
            let machine = machines.iter().find(|machine| machine.name == listed.name)?;
            let addresses = values(&listed.flags, "address")
                .next()
                .zip(machine.address.as_deref());
            Some(addresses.map(|(listed, own)| listed == own))
        };
        let address_matches: Vec<_> = file.machines.iter().filter_map(compare).collect();
        self != Self::Real
            || file.machines.is_empty()
            || address_matches.contains(&Some(true))
            || !address_matches.is_empty() && !address_matches.contains(&Some(false))
    }
}

impl Naming {
    pub fn new(cluster: ClusterId, name: &str) -> Self {
        Self {
            cluster,
            name: Some(name.to_owned()),
            twin_of: None,
        }
    }

    async fn read(store: &StoreClient) -> anyhow::Result<Option<Self>> {
        let found = store.get(KEY, "the record of the cluster's name").await?;
        Ok(found.map(|(naming, _)| naming))
    }

    pub async fn write(&self, store: &StoreClient) -> anyhow::Result<()> {
        store.write(KEY, self).await
    }
}

#[cfg(test)]
mod tests {
    use super::ClusterKind::{Local, Real, Twin};
    use super::*;
    use crate::convergence::tests::file;

    const OWN: &str = "0000000000000001";
    const OTHER: &str = "0000000000000002";

    fn accept(
        cluster_kind: ClusterKind,
        text: &str,
        known: Option<&Naming>,
    ) -> Result<Option<Naming>, Mismatch> {
        let identity = Identity {
            id: ClusterId(1),
            ancestors: Vec::new(),
        };
        let machines = [("m1", "10.0.0.1"), ("w1", "10.0.0.2")].map(|(name, address)| Joined {
            name: name.to_owned(),
            role: Role::Node,
            has_node: true,
            address: Some(address.to_owned()),
        });
        cluster_kind.accept(&file(text), &identity, known, &machines)
    }

    #[test]
    fn a_cluster_keeps_its_first_name_unless_the_file_has_its_id() {
        let shop = accept(Real, "metadata: {name: shop}", None).unwrap();
        let again = |text: &str| accept(Real, text, shop.as_ref());
        assert_eq!(
            again("metadata: {name: shop}\nmachines: [{name: later}]").unwrap(),
            shop
        );
        std::assert_matches!(again("metadata: {name: test}"), Err(Mismatch::Name { .. }));
        assert_eq!(
            again(&format!("metadata: {{name: shop, uid: {OTHER}}}")),
            Err(Mismatch::Uid(ClusterId(2)))
        );
        assert_eq!(
            again(&format!("metadata: {{name: test, uid: {OWN}}}")),
            Ok(Some(Naming::new(ClusterId(1), "test")))
        );
    }

    #[test]
    fn a_copy_refuses_the_name_of_its_original() {
        let inherited = Naming::new(ClusterId(2), "shop");
        let copy = |text: &str| accept(Real, text, Some(&inherited));
        std::assert_matches!(copy("metadata: {name: shop}"), Err(Mismatch::Original(_)));
        assert_eq!(copy(&format!("metadata: {{uid: {OWN}}}")), Ok(None));
        assert!(copy("metadata: {name: rehearsal}").is_ok());
    }

    #[test]
    fn only_a_twin_accepts_the_file_of_another_cluster() {
        let text = format!("metadata: {{uid: {OTHER}}}\nmachines: [{{name: a}}]");
        assert!(accept(Local, &text, None).is_err());
        let twin = accept(Twin, &text, None).unwrap();
        assert!(accept(Local, &text, twin.as_ref()).is_ok());
        assert!(accept(Local, &text.replace('2', "3"), twin.as_ref()).is_err());
    }

    #[test]
    fn one_machine_must_match() {
        for (machines, fits) in [
            ("{name: a}, {name: b}", false),
            ("{name: m1, address: 10.9.0.1}, {name: w1}", false),
            ("{name: m1}, {name: later, address: 10.0.0.9}", true),
            (
                "{name: m1, address: 10.0.0.1}, {name: w1, address: 10.0.0.7}",
                true,
            ),
        ] {
            assert_eq!(
                accept(Real, &format!("machines: [{machines}]"), None).is_ok(),
                fits,
                "{machines}"
            );
        }
    }
}
