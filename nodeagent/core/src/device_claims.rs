//! Tracks the ResourceClaims that the node has prepared for dynamic resource allocation (DRA).
//!
//! A claim is prepared once, by the drivers of its devices, for all pods of the node that use it, and
//! unprepared after the last of them has ended. Follows kubelet `pkg/kubelet/cm/dra` (1.36).

use crate::format_version::Version1;
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::api::resource::v1::ResourceClaim;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Why a pod can't use a ResourceClaim. The messages are upstream's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    #[error("claim {0}: ResourceClaim not created yet")]
    NotCreated(String),
    #[error("ResourceClaim {claim} was not created for Pod {pod} (Pod is not owner)")]
    NotOwned { claim: String, pod: String },
    #[error("pod {pod} ({pod_uid}) is not allowed to use ResourceClaim {claim} ({claim_uid})")]
    NotReserved {
        pod: String,
        pod_uid: String,
        claim: String,
        claim_uid: String,
    },
    #[error("ResourceClaim {0}: not allocated")]
    NotAllocated(String),
    #[error("ResourceClaim {0} is not prepared")]
    NotPrepared(String),
    #[error(
        "old ResourceClaim with same name {0} and different UID {1} still exists (previous pod force-deleted?!)"
    )]
    Predecessor(String, String),
}

/// A claim that a pod uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodClaim {
    /// The name of the claim in the pod.
    pub name: String,
    /// The name of the ResourceClaim object.
    pub claim: String,
    /// Whether the ResourceClaim was generated for this pod only.
    pub is_own: bool,
}

/// Returns the pod's claims, except those that its status marks as not needed.
///
/// # Errors
/// When a ResourceClaim hasn't been created from its template yet.
pub fn pod_claims(pod: &Pod) -> Result<Vec<PodClaim>, ClaimError> {
    let made = pod.status.iter();
    let made: Vec<_> = made
        .flat_map(|status| status.resource_claim_statuses.iter().flatten())
        .collect();
    let claims = pod
        .spec
        .iter()
        .flat_map(|spec| spec.resource_claims.iter().flatten());
    let claims = claims.map(|claim| {
        let is_own = claim.resource_claim_name.is_none();
        let name = if is_own {
            let made = made.iter().find(|made| made.name == claim.name);
            made.ok_or_else(|| ClaimError::NotCreated(claim.name.clone()))?
                .resource_claim_name
                .clone()
        } else {
            claim.resource_claim_name.clone()
        };
        Ok(name.map(|name| PodClaim {
            name: claim.name.clone(),
            claim: name,
            is_own,
        }))
    });
    claims.filter_map(Result::transpose).collect()
}

/// Returns the drivers of the devices that are allocated to the claim.
///
/// # Errors
/// When the pod may not use the claim.
pub fn drivers_for(claim: &ResourceClaim, of: &PodClaim, pod: &Pod) -> Result<BTreeSet<String>, ClaimError> {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let mut owners = claim.metadata.owner_references.iter().flatten();
    if of.is_own && !owners.any(|owner| owner.controller == Some(true) && owner.uid == uid) {
        let claim = of.claim.clone();
        let pod = name.to_owned();
        return Err(ClaimError::NotOwned { claim, pod });
    }
    let status = claim.status.as_ref();
    let mut users = status
        .iter()
        .flat_map(|status| status.reserved_for.iter().flatten());
    if !users.any(|user| user.uid == uid) {
        return Err(ClaimError::NotReserved {
            pod: name.to_owned(),
            pod_uid: uid.to_owned(),
            claim: of.claim.clone(),
            claim_uid: claim.metadata.uid.clone().unwrap_or_default(),
        });
    }
    let allocation = status.and_then(|status| status.allocation.as_ref());
    let allocation = allocation.ok_or_else(|| ClaimError::NotAllocated(of.claim.clone()))?;
    let devices = allocation.devices.iter();
    let results = devices.flat_map(|devices| devices.results.iter().flatten());
    Ok(results.map(|result| result.driver.clone()).collect())
}

/// The checkpoint of the claims that are prepared, or being prepared, on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimTable {
    version: Version1,
    /// The claims by UID.
    claims: BTreeMap<String, PreparedClaim>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedClaim {
    pub namespace: String,
    pub name: String,
    /// The UIDs of the pods that use the claim.
    pub pods: BTreeSet<String>,
    /// The devices that each driver has prepared, by driver name. `None` until the driver has responded.
    pub drivers: BTreeMap<String, Option<Vec<PreparedDevice>>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedDevice {
    /// The requests that the device satisfies. Empty means all requests of the claim.
    pub requests: Vec<String>,
    /// The CDI IDs that the runtime adds to containers.
    pub cdi_ids: Vec<String>,
    /// The device's name, which is unique in its pool.
    #[serde(default)]
    pub name: String,
    #[serde(default)]
    pub pool: String,
}

/// A prepared device that a container uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimedDevice {
    pub namespace: String,
    pub claim: String,
    pub driver: String,
    pub device: PreparedDevice,
}

impl ClaimTable {
    /// Checks that a new claim doesn't follow one of the same name that may still hold its devices.
    ///
    /// # Errors
    /// When such a claim hasn't been unprepared yet.
    pub fn check_name(&self, claim: &ResourceClaim) -> Result<(), ClaimError> {
        let meta = &claim.metadata;
        if meta.uid.as_ref().is_some_and(|uid| self.claims.contains_key(uid)) {
            return Ok(());
        }
        for (uid, old) in &self.claims {
            if meta.namespace.as_ref() == Some(&old.namespace) && meta.name.as_ref() == Some(&old.name) {
                return Err(ClaimError::Predecessor(old.name.clone(), uid.clone()));
            }
        }
        Ok(())
    }

    /// Records that a pod is about to use a claim. Returns the drivers that haven't prepared it yet.
    pub fn begin(&mut self, claim: &ResourceClaim, drivers: BTreeSet<String>, pod: &str) -> Vec<String> {
        let entry = self
            .claims
            .entry(claim.metadata.uid.clone().unwrap_or_default())
            .or_default();
        entry.namespace = claim.metadata.namespace.clone().unwrap_or_default();
        entry.name = claim.metadata.name.clone().unwrap_or_default();
        entry.pods.insert(pod.to_owned());
        for driver in drivers {
            entry.drivers.entry(driver).or_default();
        }
        let unprepared = entry.drivers.iter().filter(|(_, devices)| devices.is_none());
        unprepared.map(|(driver, _)| driver.clone()).collect()
    }

    /// Records the devices that a driver has prepared for a claim.
    pub fn prepared(&mut self, claim: &str, driver: &str, devices: Vec<PreparedDevice>) {
        if let Some(entry) = self.claims.get_mut(claim) {
            entry.drivers.insert(driver.to_owned(), Some(devices));
        }
    }

    pub fn get(&self, claim: &str) -> Option<&PreparedClaim> {
        self.claims.get(claim)
    }

    /// The UIDs of all pods that use claims.
    pub fn pods(&self) -> BTreeSet<&str> {
        let claims = self.claims.values();
        claims.flat_map(|claim| &claim.pods).map(String::as_str).collect()
    }

    /// Removes a terminated pod from its claims. Returns the UIDs of the claims that no other pod uses.
    /// These claims still list the pod until [`ClaimTable::remove`] is called.
    pub fn leave(&mut self, pod: &str) -> Vec<String> {
        let mut unused = Vec::new();
        for (uid, claim) in &mut self.claims {
            if claim.pods.len() > 1 {
                claim.pods.remove(pod);
            } else if claim.pods.contains(pod) {
                unused.push(uid.clone());
            }
        }
        unused
    }

    /// Removes a claim after its drivers have unprepared it.
    pub fn remove(&mut self, claim: &str) {
        self.claims.remove(claim);
    }

    /// The devices that the runtime adds to a container, by their CDI IDs.
    ///
    /// # Errors
    /// When a claim isn't prepared.
    pub fn cdi_ids(&self, pod: &Pod, container: &Container) -> Result<Vec<String>, ClaimError> {
        let mut ids: Vec<String> = Vec::new();
        for id in self
            .devices(pod, container)?
            .into_iter()
            .flat_map(|used| used.device.cdi_ids)
        {
            if !ids.contains(&id) {
                ids.push(id);
            }
        }
        Ok(ids)
    }

    /// Returns the devices of the claims, or of their individual requests, that a container refers to.
    ///
    /// # Errors
    /// When a claim isn't prepared.
    pub fn devices(&self, pod: &Pod, container: &Container) -> Result<Vec<ClaimedDevice>, ClaimError> {
        let uses = container.resources.iter();
        let uses: Vec<_> = uses
            .flat_map(|resources| resources.claims.iter().flatten())
            .collect();
        if uses.is_empty() {
            return Ok(Vec::new());
        }
        let pod_uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let mut found: Vec<ClaimedDevice> = Vec::new();
        for claim in pod_claims(pod)? {
            let own = uses.iter().filter(|used| used.name == claim.name);
            for used in own {
                let mut entries = self.claims.values();
                let entry = entries.find(|entry| entry.name == claim.claim && entry.pods.contains(pod_uid));
                let entry = entry.ok_or_else(|| ClaimError::NotPrepared(claim.claim.clone()))?;
                for (driver, devices) in &entry.drivers {
                    let devices = devices.iter().flatten();
                    for device in devices.filter(|device| is_for(device, used.request.as_deref())) {
                        let device = ClaimedDevice {
                            namespace: entry.namespace.clone(),
                            claim: entry.name.clone(),
                            driver: driver.clone(),
                            device: device.clone(),
                        };
                        // Two requests may resolve to the same device.
                        if !found.contains(&device) {
                            found.push(device);
                        }
                    }
                }
            }
        }
        Ok(found)
    }
}

fn is_for(device: &PreparedDevice, request: Option<&str>) -> bool {
    let Some(request) = request.filter(|request| !request.is_empty()) else {
        return true;
    };
    // For a request with alternatives, the driver reports `REQUEST/SUBREQUEST`.
    let mut requests = device.requests.iter();
    device.requests.is_empty() || requests.any(|name| name.split('/').next() == Some(request))
}

#[cfg(test)]
mod tests {
    use super::{ClaimTable, PodClaim, PreparedDevice, drivers_for, pod_claims};
    use k8s_openapi::api::core::v1::Pod;
    use k8s_openapi::api::resource::v1::ResourceClaim;
    use serde_json::{Value, json};

    fn pod(uid: &str) -> Pod {
        serde_json::from_value(json!({"metadata": {"name": uid, "uid": uid},
            "spec": {"resourceClaims": [{"name": "own", "resourceClaimTemplateName": "t"},
                    {"name": "shared", "resourceClaimName": "s"}, {"name": "none", "resourceClaimTemplateName": "t"}],
                "containers": [
                    {"name": "all", "resources": {"claims": [{"name": "own"}, {"name": "shared"}]}},
                    {"name": "one", "resources": {"claims": [{"name": "own", "request": "b"}]}},
                    {"name": "no"}]},
            "status": {"resourceClaimStatuses": [{"name": "own", "resourceClaimName": "p-own-x"}, {"name": "none"}]}}))
        .expect("a pod")
    }

    fn claim(name: &str, users: &[&str], owner: Value) -> ResourceClaim {
        let users: Vec<_> = users
            .iter()
            .map(|uid| json!({"resource": "pods", "name": uid, "uid": uid}))
            .collect();
        let result = json!({"request": "a", "driver": "gpu.example.com", "pool": "n", "device": "d"});
        serde_json::from_value(
            json!({"metadata": {"name": name, "namespace": "default", "uid": format!("uid-{name}"),
            "ownerReferences": owner}, "spec": {},
            "status": {"allocation": {"devices": {"results": [result]}}, "reservedFor": users}}),
        )
        .expect("a claim")
    }

    fn device(requests: &[&str], id: &str) -> PreparedDevice {
        PreparedDevice {
            requests: requests.iter().map(|&request| request.to_owned()).collect(),
            cdi_ids: vec![id.to_owned()],
            ..PreparedDevice::default()
        }
    }

    #[test]
    fn a_pod_uses_only_claims_that_are_its_own_or_reserved_for_it() {
        let claims = pod_claims(&pod("p")).expect("claims");
        let of = |name: &str, claim: &str, is_own| PodClaim {
            name: name.to_owned(),
            claim: claim.to_owned(),
            is_own,
        };
        assert_eq!(claims, [of("own", "p-own-x", true), of("shared", "s", false)]);
        let owner = json!([{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "p", "controller": true}]);
        let drivers = |claim: &ResourceClaim, of| drivers_for(claim, of, &pod("p"));
        let found = drivers(&claim("p-own-x", &["p"], owner.clone()), &claims[0]);
        assert_eq!(found, Ok(["gpu.example.com".to_owned()].into()));
        for (claim, of) in [
            (claim("p-own-x", &["p"], json!([])), &claims[0]),
            (claim("s", &["other"], json!([])), &claims[1]),
        ] {
            assert!(drivers(&claim, of).is_err());
        }
    }

    #[test]
    fn a_claim_is_prepared_once_and_given_back_by_its_last_pod() {
        let mut table = ClaimTable::default();
        let shared = claim("s", &["p", "q"], json!([]));
        let driver = || ["gpu.example.com".to_owned()].into();
        assert_eq!(table.begin(&shared, driver(), "p"), ["gpu.example.com"]);
        // The agent may have died before the driver responded.
        assert_eq!(table.begin(&shared, driver(), "p"), ["gpu.example.com"]);
        table.prepared("uid-s", "gpu.example.com", vec![device(&[], "example.com/gpu=0")]);
        assert_eq!(table.begin(&shared, driver(), "q"), [""; 0]);
        assert_eq!(
            serde_json::from_value(serde_json::json!(table)).ok().as_ref(),
            Some(&table)
        );
        assert_eq!(table.leave("p"), [""; 0]);
        // The last pod stays on the claim until the driver has unprepared it.
        assert_eq!(table.leave("q"), ["uid-s"]);
        assert_eq!(table.leave("q"), ["uid-s"]);
        let mut successor = shared.clone();
        successor.metadata.uid = Some("new".to_owned());
        assert!(table.check_name(&shared).is_ok() && table.check_name(&successor).is_err());
        table.remove("uid-s");
        assert_eq!(table.check_name(&successor), Ok(()));
        assert_eq!(table.leave("q"), [""; 0]);
        let read =
            |version: u32| serde_json::from_value(serde_json::json!({"version": version, "claims": {}})).ok();
        assert_eq!((read(1), read(2)), (Some(ClaimTable::default()), None));
    }

    #[test]
    fn containers_get_the_devices_that_they_name() {
        let pod = pod("p");
        let mut table = ClaimTable::default();
        let container = |index: usize| &pod.spec.as_ref().expect("a spec").containers[index];
        assert!(table.cdi_ids(&pod, container(0)).is_err());
        for (name, devices) in [
            (
                "p-own-x",
                vec![device(&["a"], "x=1"), device(&["b/large"], "x=2")],
            ),
            ("s", vec![device(&[], "y=1")]),
        ] {
            let claim = claim(name, &["p"], json!([]));
            table.begin(&claim, ["gpu.example.com".to_owned()].into(), "p");
            table.prepared(&format!("uid-{name}"), "gpu.example.com", devices);
        }
        let ids = |index| table.cdi_ids(&pod, container(index)).expect("prepared");
        assert_eq!(ids(0), ["x=1", "x=2", "y=1"]);
        assert_eq!(ids(1), ["x=2"]);
        assert_eq!(ids(2), [""; 0]);
    }
}
