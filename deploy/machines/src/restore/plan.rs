//! Decides what a backup becomes on this machine. Nothing here changes the machine.
//!
//! One rule holds. Objects, settings and the keys that read them go back in time. Revocations, the schedule of
//! backups, what describes the machine, and its files stay.
//!
//! A restored cluster either takes the original's place, or can't reach it. So a copy gets its own CAs, and loses all
//! that leads to the original.

use super::amendment::Amendment;
use super::decryption::Decrypted;
use super::exchange::Exchange;
use super::settings::{PreviousConfig, Settings};
use super::trust::{self, Keys};
use crate::cli::Machine;
use crate::cli::operations::Restore;
use crate::cluster_record;
use anyhow::ensure;
use std::fs::File;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;
use support::Env;
use tokio::time::timeout;
use trireme_backup::archive::Contents;
use trireme_backup::record::{ClusterRecord, Field};
use trireme_backup::relation::{self, Addresses, Tie};
use trireme_config::identity::{ClusterId, Identity, Relation};
use trireme_config::saved::server_of;
use trireme_config::store::StoreClient;
use trireme_host::ip::{self, ELSEWHERE};

/// How long a restore waits for the store that it readdresses.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);

/// What is known of a cluster apart from the backup.
pub struct LaterState {
    pub record: Option<ClusterRecord>,
    pub keys: Keys,
}

impl LaterState {
    /// Returns what this machine knows of its cluster. A store that works knows best.
    pub async fn from_machine(
        env: &Env,
        exchange: &Exchange,
        machine: &Machine,
        former: &PreviousConfig,
    ) -> Self {
        let saved = load_record(&machine.directories.pki);
        let stored_record = async {
            let server = former.server.as_ref().filter(|_| !exchange.is_repeated())?;
            let store = StoreClient::new(env, server).ok()?;
            cluster_record::fetch(&store, &server.codec(&env.random).ok()?, saved.as_ref())
                .await
                .ok()
        };
        Self {
            record: timeout(STORE_TIMEOUT, stored_record)
                .await
                .ok()
                .flatten()
                .or(saved),
            keys: trust::read(&exchange.places_of_former_keys()),
        }
    }

    /// Returns what this machine knew of `cluster` when a restore of another one replaced it.
    pub fn from_replaced(exchange: &Exchange, cluster: ClusterId) -> anyhow::Result<Option<Self>> {
        Ok(exchange.replaced_keys()?.into_iter().rev().find_map(|directory| {
            let record = load_record(&directory)?;
            (record.identity.id == cluster).then(|| Self {
                record: Some(record),
                keys: trust::read(&[directory]),
            })
        }))
    }

    /// Returns what a later backup knows.
    pub fn from_backup(contents: Contents, snapshot: &File) -> anyhow::Result<Self> {
        let Decrypted { inventory, codec, .. } = Decrypted::new(&contents, snapshot)?;
        Ok(Self {
            record: Some(ClusterRecord::from_snapshot(
                snapshot,
                &codec,
                inventory.identity,
            )?),
            keys: contents.keys,
        })
    }
}

fn load_record(pki: &Path) -> Option<ClusterRecord> {
    let loaded = cluster_record::file(pki).load();
    loaded.inspect_err(|error| eprintln!("WARNING: {error}")).ok()?
}

/// An opened backup, and its relation to this machine.
pub struct Source {
    pub contents: Contents,
    pub decrypted: Decrypted,
    pub tie: Tie,
    own_identity: Option<Identity>,
    servers: Vec<IpAddr>,
    pub relation: Relation,
    reason: &'static str,
    record: ClusterRecord,
    /// Whether anything but the backup has told of revocations.
    pub has_later_state: bool,
    has_new_trust: bool,
    remarks: Vec<String>,
}

/// All that a restore installs.
pub struct Plan {
    pub contents: Contents,
    pub decrypted: Decrypted,
    pub settings: Settings,
    pub amendment: Amendment,
    pub tie: Tie,
    /// The identity in this machine's record, if that is of the backup's cluster.
    pub own_identity: Option<Identity>,
    /// The addresses of the original's servers.
    pub servers: Vec<IpAddr>,
    /// What to tell the user.
    pub remarks: Vec<String>,
}

impl Source {
    /// # Errors
    /// Fails if the backup has values that nothing decrypts, or would become a copy inside of its original.
    pub async fn new(
        options: &Restore,
        machine: &Machine,
        own: &LaterState,
        contents: Contents,
        snapshot: &File,
    ) -> anyhow::Result<Self> {
        let decrypted = Decrypted::new(&contents, snapshot)?;
        let Decrypted { inventory, codec, .. } = &decrypted;
        let mut remarks = Vec::new();
        if let Some(unreadable) = &inventory.unreadable {
            ensure!(
                options.allow_partial,
                "{unreadable}. Choose another backup, put the EncryptionConfiguration of that time at its path, or \
                 add --allow-partial to restore the rest"
            );
            remarks.push(format!("WARNING: {unreadable}"));
        }
        let saved = contents.server.as_deref().map(server_of).transpose()?;
        let endpoints = saved.iter().flat_map(|saved| saved.shared_endpoints()).collect();
        let addresses = Addresses::from_backup(
            &contents,
            saved.map(|saved| saved.address),
            endpoints,
            snapshot,
            codec,
        )?;
        let address = machine.address.map_or_else(|| ip::towards(ELSEWHERE), Ok)?;
        let is_proven = match &own.record {
            Some(own) => own.identity.id == inventory.identity.id,
            // Workers and store machines have no record, and a server may lack it.
            None => trust::overlaps(&own.keys, &contents.keys),
        };
        let is_listed = addresses.nodes.contains(&address) || addresses.servers.contains(&address);
        let is_member = match &own.record {
            Some(own) => {
                let is_same_store = own.store.is_some() && own.store == inventory.store;
                is_proven && (is_listed || is_same_store || !own.identity.ancestors.is_empty())
            }
            // A rotation since the backup may have changed such a machine's CA.
            None => is_listed && !machine.directories.parts().is_empty(),
        };
        let tie = match options.relation() {
            _ if is_member => Tie::Member,
            _ if is_proven && !addresses.servers.contains(&address) => Tie::Keys,
            Some(_) => Tie::None,
            None => addresses.tie(address, &options.endpoints).await,
        };
        let (relation, reason) = relation::decide(options.relation(), tie)?;
        if let Some(other) = own.record.as_ref().filter(|_| !is_proven) {
            let other = &other.identity;
            remarks.push(format!(
                "WARNING: it replaces another cluster on this machine, {other}"
            ));
        } else if !is_proven && !is_member && !machine.directories.parts().is_empty() {
            remarks.push("WARNING: it replaces another cluster on this machine".to_owned());
        }
        let mut source = Self {
            record: ClusterRecord::from_snapshot(snapshot, codec, inventory.identity.clone())?,
            contents,
            decrypted,
            tie,
            own_identity: own
                .record
                .as_ref()
                .filter(|_| is_proven)
                .map(|own| own.identity.clone()),
            servers: addresses.servers,
            relation,
            reason,
            has_later_state: false,
            has_new_trust: false,
            remarks,
        };
        source.keep_from(own);
        if is_member && own.keys.contains_key("ca.crt") && !trust::overlaps(&own.keys, &source.contents.keys)
        {
            source.remarks.push(OTHER_CA.to_owned());
        }
        if relation == Relation::Successor && !source.servers.contains(&address) {
            source.remarks.push(format!(
                "on each worker that knows neither this address nor an endpoint that leads here, run `trireme join {address}`"
            ));
            source.remarks.push(FORMER_SERVERS.to_owned());
        }
        Ok(source)
    }

    /// Keeps what has happened since the backup, if `state` is of the same cluster.
    pub fn keep_from(&mut self, state: &LaterState) {
        let is_same = |other: &&ClusterRecord| other.identity.id == self.record.identity.id;
        let Some(later) = state.record.as_ref().filter(is_same) else {
            return;
        };
        self.has_later_state = true;
        self.record.merge(later);
        if trust::authorities(&state.keys).is_empty() {
            self.remarks.push(UNKNOWN_CA.to_owned());
        }
        if !trust::is_later(&state.keys, &self.contents.keys) {
            return;
        }
        let remark = if trust::is_intact(&state.keys) {
            let is_unfinished = trust::is_rotating(&state.keys);
            trust::replace(&mut self.contents.keys, &state.keys);
            self.has_new_trust = true;
            if is_unfinished {
                "WARNING: a rotation was unfinished, so the former CAs are still trusted; run `trireme keys rotate`"
            } else {
                "the CAs and the service account key were rotated after the backup, and stay"
            }
        } else {
            "WARNING: the keys of a later rotation are damaged, so the former ones return; run `trireme keys rotate`"
        };
        self.remarks.push(remark.to_owned());
    }

    pub fn plan(
        mut self,
        env: &Env,
        options: &Restore,
        machine: Machine,
        former: &PreviousConfig,
    ) -> anyhow::Result<Plan> {
        let now = env.clock.now();
        let Self { relation, reason, .. } = self;
        let inventory = &self.decrypted.inventory;
        let original = &inventory.identity;
        let mut record = self.record;
        record.identity = (record.identity).restored(relation, inventory.store, now, &env.random);
        let mut remarks = vec![
            format!("state of the cluster at {}", self.contents.about.time),
            inventory.summary(),
        ];
        match relation {
            Relation::Successor => remarks.extend([
                format!("it takes the place of cluster {original}, because {reason}"),
                "objects go back to that time, also role bindings and Secrets that were deleted since"
                    .to_owned(),
                if self.has_later_state { KEPT } else { UNKNOWN }.to_owned(),
            ]),
            Relation::Copy => {
                trust::renew(&mut self.contents.keys, &env.random, now)?;
                self.has_new_trust = true;
                remarks.push(format!("it is a COPY of cluster {original}, because {reason}"));
                remarks.extend(COPY_REMARKS.map(str::to_owned));
                if let Some(schedule) = &mut record.schedule {
                    remarks.extend(schedule.detach(now));
                }
            }
        }
        remarks.extend(record.unreadable.iter().map(|field| match field {
            Field::Revocations => UNREADABLE_REVOCATIONS.to_owned(),
            Field::Schedule => UNREADABLE_SCHEDULE.to_owned(),
        }));
        // A token names the CA, and one for servers leads to its key.
        if self.has_new_trust {
            record.tokens.clear();
        }
        let mut settings = Settings::new(options, machine, &self.contents, former, relation)?;
        remarks.extend(self.remarks);
        remarks.extend(self.decrypted.place(&mut settings.server, relation)?);
        remarks.append(&mut settings.remarks);
        Ok(Plan {
            contents: self.contents,
            decrypted: self.decrypted,
            settings,
            amendment: Amendment {
                relation,
                has_new_trust: self.has_new_trust,
                record,
                now,
            },
            tie: self.tie,
            own_identity: self.own_identity,
            servers: self.servers,
            remarks,
        })
    }
}

const KEPT: &str =
    "revocations and the schedule of backups stay, as far as this machine or the bucket knows them";
const UNKNOWN: &str = "WARNING: this machine may not know what happened later; repeat any `trireme keys revoke`, \
                       `keys rotate`, `token delete` and `backup schedule` since then";
const OTHER_CA: &str = "WARNING: the backup has another CA than this machine, as after `trireme keys rotate`; other \
                        machines must run `trireme leave --force --keep-volumes` and join again";
const UNKNOWN_CA: &str =
    "WARNING: this machine's CA is unreadable; repeat any `trireme keys rotate` since the backup";
const UNREADABLE_REVOCATIONS: &str = "WARNING: the list of revocations is damaged, so revoked certificates may work \
                                      again; check `trireme keys revoked`, or run `trireme keys rotate`";
const UNREADABLE_SCHEDULE: &str = "WARNING: the schedule of backups is damaged, or comes from a later release; set \
                                   it again with `trireme backup schedule` and --key-file";
const FORMER_SERVERS: &str = "WARNING: the former servers have the former data and valid keys; keep them switched off \
                              until they have joined again";
const COPY_REMARKS: [&str; 2] = [
    "a copy has its own CAs, and can't reach the original's nodes; `backup restore --take-over` replaces a \
     lost cluster",
    "no workload runs in the copy until `trireme release NAMESPACE` lets it",
];
