//! Corrects a restored store before any API server uses it.
//!
//! - Every restore forgets the servers and the roll-outs of the past, and marks the nodes as unreachable.
//! - With other CAs, all that the former ones have signed goes.
//! - A copy loses all that leads to the original's nodes, pods and disks, and its namespaces are held.

use crate::desired::files::settings_of;
use crate::desired::record::STATE;
use crate::desired::state::State;
use apiserver_server::store_health::{MACHINES, TOPOLOGY};
use apiserver_server::{Codec, FrontProxyCa, RevocationList};
use futures::{StreamExt as _, TryStreamExt as _};
use jiff::Timestamp;
use support::Env;
use trireme_backup::objects::{Edit, decode, edits};
use trireme_backup::record::{ClusterRecord, Field, TOKEN_DIRECTORY, token_id};
use trireme_backup::{handover, settings};
use trireme_config::flags::Server;
use trireme_config::identity::{self, Relation};
use trireme_config::store::{ORDER, StoreClient, TURN, UPGRADES};
use trireme_host::output::printable;

/// The backup may have been taken during a roll-out, perhaps the very one that is being taken back.
/// Servers publish the ConfigMaps again.
const STALE_KEYS: [&str; 8] = [
    "/registry/masterleases",
    MACHINES,
    TURN,
    ORDER,
    UPGRADES,
    "/registry/configmaps/kube-system/trireme-nodes",
    "/registry/configmaps/kube-system/trireme-revocations",
    "/registry/configmaps/kube-system/trireme-settings",
];
const FORMER_CA_KEYS: [&str; 5] = [
    FrontProxyCa::KEY,
    "/registry/trireme/rotation",
    "/registry/configmaps/kube-system/trireme-authorities",
    "/registry/configmaps/kube-system/extension-apiserver-authentication",
    "/registry/configmaps/kube-public/cluster-info",
];
/// With the attachments or the nodes' ids, a CSI driver in a copy would detach the original's disks.
const ORIGINAL_ONLY_KEYS: [&str; 8] = [
    TOPOLOGY,
    "/registry/storage.k8s.io/volumeattachments",
    "/registry/storage.k8s.io/csinodes",
    crate::records::REPORTS,
    crate::desired::node_rollout::KEY,
    "/registry/configmaps/kube-system/trireme-wireguard",
    "/registry/endpoints/default/kubernetes",
    "/registry/discovery.k8s.io/endpointslices/default/kubernetes",
];
/// The store commits this many edits with one sync.
const CONCURRENT_EDITS: usize = 64;

/// How a restored store differs from its backup.
pub struct Amendment {
    pub relation: Relation,
    /// Whether the cluster has other CAs than the backup.
    pub has_new_trust: bool,
    pub record: ClusterRecord,
    pub now: Timestamp,
}

impl Amendment {
    /// Changes a store that has no other client.
    pub async fn apply(&self, env: &Env, server: &Server) -> anyhow::Result<()> {
        let store = &StoreClient::new(env, server)?;
        let codec = &server.codec(&env.random)?;
        if self.relation == Relation::Copy
            && let Some(state) = store.read::<State>(STATE).await?
        {
            store
                .write(STATE, &state.content.for_copy(settings_of(server)?.0))
                .await?;
        }
        // The servers replace a record that can't be read.
        match store.read(TOPOLOGY).await {
            Ok(Some(saved)) => {
                store
                    .write(TOPOLOGY, &crate::topology::restored(saved.content))
                    .await?
            }
            _ => store.remove(TOPOLOGY, false).await?,
        }
        let record = &self.record;
        store.write(identity::KEY, &record.identity).await?;
        if record.revocations != RevocationList::default() || record.unreadable.contains(&Field::Revocations)
        {
            store.write(RevocationList::KEY, &record.revocations).await?;
        }
        // A copy must not keep a schedule that only a later release can read.
        if record.schedule.is_some() || self.relation == Relation::Copy {
            store.remove(settings::KEY, false).await?;
        }
        if let Some(schedule) = &record.schedule {
            store
                .replace_bytes(settings::KEY, 0, &schedule.seal(codec)?)
                .await?;
        }
        for key in self.removals() {
            store.remove(key.trim_end_matches('/'), true).await?;
        }
        for key in store.keys(TOKEN_DIRECTORY).await? {
            // The garbage collector deletes what belongs to a token.
            if token_id(&key).is_some_and(|id| !record.tokens.contains(id)) {
                store.remove(&key, false).await?;
            }
        }
        for (prefix, edit) in edits(self.relation, self.has_new_trust) {
            let keys = futures::stream::iter(store.keys(prefix).await?).map(Ok);
            keys.try_for_each_concurrent(CONCURRENT_EDITS, |key| self.edit(store, codec, key, edit))
                .await?;
        }
        Ok(())
    }

    async fn edit(&self, store: &StoreClient, codec: &Codec, key: String, edit: Edit) -> anyhow::Result<()> {
        let Some(stored) = store.bytes(&key).await? else {
            return Ok(());
        };
        if let Some(before) = decode(codec, &key, &stored.content) {
            let after = edit(before.clone(), self.now);
            if after != before {
                let value = codec.seal(&key, &serde_json::to_vec(&after)?);
                store.replace_bytes(&key, stored.revision, &value).await?;
            }
        } else if self.relation == Relation::Copy {
            // It would come to life unedited as soon as somebody adds its key.
            store.remove(&key, false).await?;
            eprintln!(
                "NOT RESTORED: {}, which is unreadable and may lead to the original",
                printable(&key)
            );
        }
        Ok(())
    }

    fn removals(&self) -> Vec<&'static str> {
        let mut keys = STALE_KEYS.to_vec();
        if self.has_new_trust {
            keys.extend(FORMER_CA_KEYS);
        }
        if self.relation == Relation::Copy {
            keys.extend(ORIGINAL_ONLY_KEYS);
            keys.extend(handover::PROGRESS);
        }
        keys
    }
}
