//! An order to upgrade, and how far the machines have come with it.
//!
//! An order may name a binary for each architecture. A machine takes only that of its own.

use super::state::{Outcome, report_of};
use crate::records;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use trireme_config::config_file::cluster::{Binary, WantedRelease};
use trireme_config::store::{ORDER, StoreClient, UPGRADES};

const FORGED: &str = "it has followed an order that no server gave, and ignores all others; reinstall it";

/// The request that all machines run a release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// It grows with each order, also after a restore: it is the time in milliseconds, or more.
    pub number: i64,
    /// The only binary, or that of the first architecture. Every stored order has this field.
    pub release: Binary,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    architectures: BTreeMap<String, Binary>,
}

/// A machine, and its outcome of the present order.
#[derive(Debug)]
pub(crate) struct UpgradeStatus {
    pub name: String,
    pub is_store: bool,
    pub outcome: Option<Outcome>,
}

impl UpgradeStatus {
    pub fn is_upgraded(&self) -> bool {
        self.outcome
            .as_ref()
            .is_some_and(|outcome| outcome.failure.is_none())
    }
}

impl Order {
    pub(crate) fn new(number: i64, wanted: WantedRelease) -> Self {
        let (release, architectures) = match wanted {
            WantedRelease::Single(binary) => (binary, BTreeMap::new()),
            WantedRelease::ByArchitecture(all) => (all.values().next().expect("never empty").clone(), all),
        };
        Self {
            number,
            release,
            architectures,
        }
    }

    pub(crate) fn wanted(&self) -> WantedRelease {
        if self.architectures.is_empty() {
            WantedRelease::Single(self.release.clone())
        } else {
            WantedRelease::ByArchitecture(self.architectures.clone())
        }
    }

    /// Returns the binary for this machine.
    pub(crate) fn own_binary(&self) -> anyhow::Result<Binary> {
        self.wanted().binary(trireme_host::architecture::OWN).cloned()
    }

    /// The read is linearizable, because a server that was down must not see a withdrawn order.
    pub(crate) async fn read(store: &StoreClient) -> anyhow::Result<Option<Self>> {
        Ok(store
            .get(ORDER, "the order to upgrade")
            .await?
            .map(|(order, _)| order))
    }

    /// Returns the outcome if it is one of this order.
    /// A machine that knows a later order has done more than this one asks.
    pub(crate) fn answered_by(&self, outcome: Option<Outcome>) -> Option<Outcome> {
        outcome.filter(|outcome| outcome.order >= self.number && !self.is_forged(outcome))
    }

    /// A worker's saved outcome may be that of an order from the future, which no server has given.
    fn is_forged(&self, outcome: &Outcome) -> bool {
        outcome.order > self.number.max(Timestamp::now().as_millisecond())
    }

    /// Lists the control plane and the workers among `nodes`, without those that follow no orders.
    pub(crate) async fn machines(
        &self,
        store: &StoreClient,
        nodes: &[Node],
    ) -> anyhow::Result<Vec<UpgradeStatus>> {
        let mut machines = self.control_plane(store).await?;
        for node in nodes {
            let name = node.name_any();
            if let Some(report) =
                report_of(node).filter(|_| machines.iter().all(|machine| machine.name != name))
            {
                let outcome = match report.upgrade {
                    Some(outcome) if self.is_forged(&outcome) => Some(Outcome {
                        failure: Some(FORGED.to_owned()),
                        ..outcome
                    }),
                    outcome => self.answered_by(outcome),
                };
                machines.push(UpgradeStatus {
                    name,
                    is_store: false,
                    outcome,
                });
            }
        }
        Ok(machines)
    }

    pub(crate) async fn control_plane(&self, store: &StoreClient) -> anyhow::Result<Vec<UpgradeStatus>> {
        let outcomes = store.below::<Outcome>(UPGRADES).await?;
        let machines = records::current(store).await?.into_iter().map(|machine| {
            let own = outcomes.iter().find(|note| note.key == machine.address);
            UpgradeStatus {
                name: machine.name,
                is_store: machine.api.is_none(),
                outcome: self.answered_by(own.map(|note| note.content.clone())),
            }
        });
        Ok(machines.collect())
    }
}
