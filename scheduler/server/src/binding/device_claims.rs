//! Writes ResourceClaims: allocates and reserves them before a binding, and releases them if it fails.

use super::{BIND_TIMEOUT, BindError, Binder, Binding, READ_RETRY_INTERVAL, version};
use crate::watches::read_device_claim;
use k8s_openapi::api::resource::v1::ResourceClaim;
use kube::api::PostParams;
use kube::{Api, Client};
use kubeclient::{Precompiled, RequestError};
use scheduler_core::{ClaimAction, ClaimConflict, ClaimWrite, Devices, PodInfo, meets_binding_conditions};
use std::sync::Arc;
use tokio::time::{sleep, timeout};

/// ResourceClaims as the API server returned them after a write, with their keys.
pub(crate) type Written = Vec<(String, Arc<ResourceClaim>)>;

impl Binder {
    /// Allocates all of the pod's claims and reserves them for it.
    ///
    /// # Errors
    /// Fails if a claim was deleted or changed by someone else, or if the API server rejects a write.
    pub(crate) async fn reserve_devices(
        &self,
        binding: &Binding,
        written: &mut Written,
    ) -> Result<(), BindError> {
        for action in &binding.devices {
            let next = |current: &ResourceClaim| Ok(action.next(current, &binding.pod)?);
            let claim = self.write_claim(action, next).await?;
            written.push((action.claim.clone(), claim));
        }
        Ok(())
    }

    /// Whether the drivers have prepared all devices. `reserved` is what [`Binder::reserve_devices`] wrote.
    ///
    /// # Errors
    /// Fails if a claim is no longer reserved for the pod, or if one of its devices has failed.
    pub(super) fn devices_are_ready(
        &self,
        binding: &Binding,
        reserved: &[(String, Arc<ResourceClaim>)],
    ) -> Result<bool, BindError> {
        let now = self.env.clock.now().as_second();
        let mut all = true;
        for (action, (key, written)) in binding.devices.iter().zip(reserved) {
            let cached = self.device_claims.get(key);
            let cached = cached.ok_or_else(|| ClaimConflict::Deleted(key.clone()))?;
            let is_newer = version(&cached.metadata) > version(&written.metadata);
            let current = if is_newer { &cached } else { written };
            if action.next(current, &binding.pod)? != ClaimWrite::Done {
                return Err(ClaimConflict::Deallocated(key.clone()).into());
            }
            all &= meets_binding_conditions(current, now)?;
        }
        Ok(all)
    }

    /// Removes the reservations for a pod that wasn't bound.
    pub(crate) async fn release_devices(&self, binding: &Binding, written: &mut Written) {
        let now = self.env.clock.now().as_second();
        for action in &binding.devices {
            let next = |current: &ResourceClaim| Ok(action.undo(current, &binding.pod, now));
            match self.write_claim(action, next).await {
                Ok(claim) => written.push((action.claim.clone(), claim)),
                // The ResourceClaim controller removes the reservation when the pod ends.
                Err(error) => tracing::warn!(
                    claim = action.claim,
                    error = &error as &dyn std::error::Error,
                    "failed to release a ResourceClaim; it stays reserved"
                ),
            }
        }
    }

    /// Updates the claim until `next` returns no further write, and returns the final claim.
    /// If the response to a write is lost, the claim is read again to learn the outcome.
    async fn write_claim(
        &self,
        action: &ClaimAction,
        next: impl Fn(&ResourceClaim) -> Result<ClaimWrite, BindError>,
    ) -> Result<Arc<ResourceClaim>, BindError> {
        let (namespace, name) = action.claim.split_once('/').unwrap_or(("", &action.claim));
        let api: Api<Precompiled<ResourceClaim>> = Api::namespaced(self.client.clone(), namespace);
        // A write that is based on a stale copy conflicts. But only the API server can tell that none is
        // needed: the cache may still show a reservation that an earlier attempt has released.
        let cached = self.device_claims.get(&action.claim);
        let mut current = cached.filter(|claim| !matches!(next(claim), Ok(ClaimWrite::Done)));
        loop {
            let known = match current.take() {
                Some(known) => known,
                None => match timeout(BIND_TIMEOUT, api.get_opt(name)).await {
                    Ok(Ok(Some(claim))) => Arc::new(read_device_claim(claim.0)),
                    Ok(Ok(None)) => return Err(BindError::DeviceClaimNotFound(name.to_owned())),
                    Ok(Err(kube::Error::Api(status))) if (400..500).contains(&status.code) => {
                        let error = RequestError(kube::Error::Api(status));
                        return Err(BindError::GetDeviceClaim(action.claim.clone(), error));
                    }
                    Ok(Err(_)) | Err(_) => {
                        sleep(READ_RETRY_INTERVAL).await;
                        continue;
                    }
                },
            };
            let post = PostParams::default();
            let write = match next(&known)? {
                ClaimWrite::Done => return Ok(known),
                ClaimWrite::Claim(claim) => {
                    timeout(BIND_TIMEOUT, api.replace(name, &post, &Precompiled(*claim))).await
                }
                ClaimWrite::Status(claim) => {
                    timeout(
                        BIND_TIMEOUT,
                        api.replace_status(name, &post, &Precompiled(*claim)),
                    )
                    .await
                }
            };
            match write {
                Ok(Ok(claim)) => current = Some(Arc::new(read_device_claim(claim.0))),
                // Somebody else changed the claim, so it is read again.
                Ok(Err(kube::Error::Api(status))) if status.code == 409 => {}
                Ok(Err(kube::Error::Api(status))) if (400..500).contains(&status.code) => {
                    let error = RequestError(kube::Error::Api(status));
                    return Err(BindError::ReserveDeviceClaim(action.claim.clone(), error));
                }
                Ok(Err(_)) | Err(_) => sleep(READ_RETRY_INTERVAL).await,
            }
        }
    }
}

/// Deallocates a claim whose devices keep its pod off the nodes where it could run.
pub(crate) async fn deallocate(client: Client, claim: Arc<ResourceClaim>, pod: Arc<PodInfo>) {
    let Some(next) = Devices::without_devices(&claim, &pod) else {
        return;
    };
    let namespace = claim.metadata.namespace.as_deref().unwrap_or_default();
    let name = claim.metadata.name.as_deref().unwrap_or_default();
    let api: Api<Precompiled<ResourceClaim>> = Api::namespaced(client, namespace);
    // The update has a resourceVersion precondition. If it conflicts, the pod is retried anyway.
    if let Err(error) = api
        .replace_status(name, &PostParams::default(), &Precompiled(next))
        .await
    {
        let error = &error as &dyn std::error::Error;
        tracing::debug!(claim = name, error, "failed to deallocate a ResourceClaim");
    }
}
