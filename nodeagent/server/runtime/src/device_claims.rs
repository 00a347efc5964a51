//! Calls DRA drivers to prepare a pod's ResourceClaims before the pod starts, and to unprepare
//! them after it ends.
//!
//! A claim is recorded before its driver is called, so that nothing stays prepared if the agent dies.
//! While the record is damaged, pods with claims neither start nor end. Other pods don't depend on it.

mod driver;

pub(crate) use driver::DeviceDriver;

use disk::{Checkpoint, CheckpointError};
use k8s_openapi::api::resource::v1::ResourceClaim;
use kube::{Api, Client};
use nodeagent_core::{
    ClaimError, ClaimTable, ClaimedDevice, PodClaim, PodContainer, PodModel, drivers_for, pod_claims,
};
use nodeagent_server_host::host::NodeHost;
use nodeagent_server_host::locks::NamedLocks;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

const FILE: &str = "device-claims.json";
const REMEDY: &str = "restore it, or remove it and delete this node's pods that have ResourceClaims";

/// Why a ResourceClaim can't be prepared or unprepared.
/// In the variants for a driver's failure, the first field is the name of the gRPC method.
#[derive(Debug, thiserror::Error)]
pub enum DraError {
    #[error("fetch ResourceClaim {}: {}", .0, kubeclient::error_message(.1))]
    Fetch(String, Box<kube::Error>),
    #[error(transparent)]
    Claim(#[from] ClaimError),
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    #[error("DRA driver {0} is not registered")]
    NoDriver(String),
    #[error("{}: {}", .0, .1.message())]
    Call(&'static str, tonic::Status),
    #[error("{0} skipped 1 ResourceClaims")]
    Skipped(&'static str),
    #[error("{0} failed for ResourceClaim {1}: {2}")]
    Rejected(&'static str, String, String),
}

pub struct DeviceClaims {
    client: Client,
    host: Arc<dyn NodeHost>,
    file: Checkpoint<ClaimTable>,
    drivers: Mutex<BTreeMap<String, DeviceDriver>>,
    /// The checkpoint of prepared claims. `None` until it has been read from disk.
    table: tokio::sync::Mutex<Option<ClaimTable>>,
    /// Held while a claim is prepared or unprepared.
    locks: NamedLocks,
}

impl DeviceClaims {
    pub fn new(client: Client, host: Arc<dyn NodeHost>, data_dir: &Path) -> Self {
        Self {
            client,
            host,
            file: Checkpoint::new(data_dir.join(FILE), REMEDY),
            drivers: Mutex::default(),
            table: tokio::sync::Mutex::default(),
            locks: NamedLocks::default(),
        }
    }

    pub(crate) fn insert(&self, driver: DeviceDriver) {
        self.drivers.lock().insert(driver.name().to_owned(), driver);
    }

    pub(crate) fn remove(&self, name: &str) {
        self.drivers.lock().remove(name);
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.drivers.lock().contains_key(name)
    }

    fn driver(&self, name: &str) -> Result<DeviceDriver, DraError> {
        let driver = self.drivers.lock().get(name).cloned();
        driver.ok_or_else(|| DraError::NoDriver(name.to_owned()))
    }

    /// Runs `change` on the table of prepared claims.
    /// A change takes effect only after it has been written to disk.
    async fn with_table<T>(&self, change: impl FnOnce(&mut ClaimTable) -> T) -> Result<T, DraError> {
        let mut table = self.table.lock().await;
        let mut next = match table.as_ref() {
            Some(table) => table.clone(),
            None => self.host.load_state(&self.file).await?.unwrap_or_default(),
        };
        let before = next.clone();
        let result = change(&mut next);
        if next != before {
            self.host.save_state(&self.file, &next).await?;
        }
        *table = Some(next);
        Ok(result)
    }

    /// Calls the drivers to prepare all claims of a pod. Claims that are already prepared are skipped.
    pub async fn prepare(&self, model: &PodModel) -> Result<(), DraError> {
        let claims = pod_claims(&model.pod)?;
        let api: Api<ResourceClaim> = Api::namespaced(self.client.clone(), &model.namespace);
        for claim in &claims {
            let found = api.get(&claim.claim).await;
            let found = found.map_err(|error| DraError::Fetch(claim.claim.clone(), Box::new(error)))?;
            self.prepare_claim(model, claim, &found).await?;
        }
        Ok(())
    }

    async fn prepare_claim(
        &self,
        model: &PodModel,
        claim: &PodClaim,
        found: &ResourceClaim,
    ) -> Result<(), DraError> {
        let drivers = drivers_for(found, claim, &model.pod)?;
        let uid = found.metadata.uid.as_deref().unwrap_or_default();
        let _guard = self.locks.lock(uid).await;
        let begin = |table: &mut ClaimTable| {
            table.check_name(found)?;
            // Only its drivers can end a recorded claim.
            // With one that never comes, the pod couldn't be deleted.
            if table.get(uid).is_none()
                && let Some(absent) = drivers.iter().find(|name| !self.has(name))
            {
                return Err(DraError::NoDriver(absent.to_string()));
            }
            Ok(table.begin(found, drivers, &model.uid))
        };
        for name in self.with_table(begin).await?? {
            let devices = self
                .driver(&name)?
                .prepare(&model.namespace, &claim.claim, uid)
                .await?;
            let done = |table: &mut ClaimTable| table.prepared(uid, &name, devices);
            self.with_table(done).await?;
        }
        Ok(())
    }

    /// Unprepares the claims of a terminated pod, except those that other pods use.
    pub async fn release(&self, model: &PodModel) -> Result<(), DraError> {
        let pod = &model.uid;
        let unused = match self.with_table(|table| table.leave(pod)).await {
            // An orphan's spec is unknown, but `pods` returns it again once the table can be used.
            Err(DraError::Checkpoint(CheckpointError::Read { .. } | CheckpointError::Damaged { .. }))
                if !has_claims(model) =>
            {
                return Ok(());
            }
            unused => unused?,
        };
        for uid in unused {
            let _guard = self.locks.lock(&uid).await;
            // Another pod may have started to use the claim in the meantime.
            let unused = self.with_table(|table| {
                let is_unused = table.leave(pod).contains(&uid);
                table.get(&uid).filter(|_| is_unused).cloned()
            });
            let Some(claim) = unused.await? else {
                continue;
            };
            for name in claim.drivers.keys() {
                self.driver(name)?
                    .unprepare(&claim.namespace, &claim.name, &uid)
                    .await?;
            }
            // The record goes last, so that the drivers are called again after a failure or a crash.
            self.with_table(|table| table.remove(&uid)).await?;
        }
        Ok(())
    }

    /// Returns the UIDs of the pods that are known to have prepared claims on this node.
    pub async fn pods(&self) -> Vec<String> {
        let pods = |table: &mut ClaimTable| table.pods().into_iter().map(str::to_owned).collect();
        self.with_table(pods).await.unwrap_or_default()
    }

    /// Returns the CDI IDs of the devices that a container claims.
    ///
    /// # Errors
    /// When a claim isn't prepared.
    pub async fn cdi_ids(&self, model: &PodModel, container: &PodContainer) -> Result<Vec<String>, DraError> {
        if !has_claims(model) {
            return Ok(Vec::new());
        }
        let ids = |table: &mut ClaimTable| table.cdi_ids(&model.pod, &container.spec);
        Ok(self.with_table(ids).await??)
    }

    /// Returns the devices that a container claims.
    ///
    /// # Errors
    /// When a claim isn't prepared.
    pub async fn devices(
        &self,
        model: &PodModel,
        container: &PodContainer,
    ) -> Result<Vec<ClaimedDevice>, DraError> {
        if !has_claims(model) {
            return Ok(Vec::new());
        }
        let devices = |table: &mut ClaimTable| table.devices(&model.pod, &container.spec);
        Ok(self.with_table(devices).await??)
    }
}

fn has_claims(model: &PodModel) -> bool {
    !pod_claims(&model.pod).is_ok_and(|claims| claims.is_empty())
}
