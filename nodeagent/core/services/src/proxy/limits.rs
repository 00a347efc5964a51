//! Limits the number of nftables entries that Services generate. The number is the product of addresses,
//! ports and endpoints, so a few kilobytes of objects could otherwise become millions of map entries. A
//! Service beyond a limit gets no rules.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use std::collections::BTreeMap;
use std::sync::Arc;

const SERVICE_ENTRIES: usize = 250_000;
/// Services with at most this many entries always get rules, and don't count towards the
/// namespace or cluster limit.
const SMALL_ENTRIES: usize = 1_000;
const NAMESPACE_ENTRIES: usize = 500_000;
const CLUSTER_ENTRIES: usize = 1_000_000;
/// The maximum number of endpoints of a port with session affinity.
/// Each needs one of the 16,383 endpoint IDs.
const AFFINITY_ENDPOINTS: usize = 10_000;
/// One source range counts as this many entries, because the kernel takes that much longer to add
/// it than an endpoint.
const SOURCE_RANGE_ENTRIES: usize = 20;
/// Matching this many EndpointSlice ports costs as much as one entry.
const PORTS_PER_ENTRY: usize = 1_000;

/// Why a Service has no rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ServiceLimitError {
    #[error("its addresses, ports and endpoints need more than {SERVICE_ENTRIES} entries")]
    TooLarge,
    #[error("a port with session affinity has more than {AFFINITY_ENDPOINTS} endpoints")]
    TooManyEndpoints,
    #[error("the large Services of its namespace need more than {NAMESPACE_ENTRIES} entries")]
    NamespaceFull,
    #[error("the large Services of the cluster need more than {CLUSTER_ENTRIES} entries")]
    ClusterFull,
}

/// The entry counts of the Services above `SMALL_ENTRIES`, by `namespace/name`.
#[derive(Debug, Clone, Default)]
pub(super) struct ServiceSizes(BTreeMap<Arc<str>, Result<usize, ServiceLimitError>>);

impl ServiceSizes {
    pub fn update<'a>(
        &mut self,
        key: &Arc<str>,
        service: Option<&Service>,
        slices: impl Iterator<Item = &'a Arc<EndpointSlice>>,
    ) {
        match service.map(|service| entries(service, slices)) {
            None | Some(Ok(..=SMALL_ENTRIES)) => self.0.remove(key),
            Some(size) => self.0.insert(Arc::clone(key), size),
        };
    }

    /// Returns the Services that exceed a limit. The largest ones are rejected first.
    pub fn rejected(&self) -> BTreeMap<Arc<str>, ServiceLimitError> {
        let mut sizes: Vec<_> = self.0.iter().collect();
        sizes.sort_by_key(|(_, size)| size.ok());
        let mut cluster = 0;
        let mut namespaces = BTreeMap::new();
        let rejections = sizes.into_iter().filter_map(|(key, size)| {
            let namespace = namespaces.entry(key.split('/').next()).or_insert(0);
            let error = match *size {
                Err(error) => error,
                Ok(size) if *namespace + size > NAMESPACE_ENTRIES => ServiceLimitError::NamespaceFull,
                Ok(size) if cluster + size > CLUSTER_ENTRIES => ServiceLimitError::ClusterFull,
                Ok(size) => {
                    *namespace += size;
                    cluster += size;
                    return None;
                }
            };
            Some((Arc::clone(key), error))
        });
        rejections.collect()
    }
}

/// Estimates the entries of a Service without expanding it.
fn entries<'a>(
    service: &Service,
    slices: impl Iterator<Item = &'a Arc<EndpointSlice>>,
) -> Result<usize, ServiceLimitError> {
    let Some(spec) = &service.spec else { return Ok(0) };
    let mut endpoints: BTreeMap<&str, usize> = BTreeMap::new();
    let mut slice_ports = 0_usize;
    for slice in slices {
        slice_ports = slice_ports.saturating_add(length(&slice.ports).max(1));
        for port in slice.ports.iter().flatten() {
            let count = endpoints
                .entry(port.name.as_deref().unwrap_or_default())
                .or_default();
            *count = count.saturating_add(length(&slice.endpoints));
        }
    }
    let balancer = service
        .status
        .as_ref()
        .and_then(|status| status.load_balancer.as_ref());
    let balanced = balancer.map_or(0, |balancer| length(&balancer.ingress));
    let external = balanced.saturating_add(length(&spec.external_ips));
    let ranges = super::frontends::source_ranges(service)
        .len()
        .saturating_mul(SOURCE_RANGE_ENTRIES);
    let each_port = ranges
        .saturating_mul(balanced)
        .saturating_add(slice_ports / PORTS_PER_ENTRY);
    let has_affinity = spec.session_affinity.as_deref() == Some("ClientIP");
    let mut total = 0_usize;
    for port in spec.ports.iter().flatten() {
        let count = endpoints
            .get(port.name.as_deref().unwrap_or_default())
            .copied()
            .unwrap_or(0);
        if has_affinity && count > AFFINITY_ENDPOINTS {
            return Err(ServiceLimitError::TooManyEndpoints);
        }
        let frontends = external.saturating_add(1 + usize::from(port.node_port.is_some()));
        let each_frontend = count
            .saturating_mul(1 + usize::from(has_affinity))
            .saturating_add(1);
        total = total
            .saturating_add(frontends.saturating_mul(each_frontend))
            .saturating_add(each_port);
    }
    if total > SERVICE_ENTRIES {
        return Err(ServiceLimitError::TooLarge);
    }
    Ok(total)
}

fn length<T>(list: &Option<Vec<T>>) -> usize {
    list.as_ref().map_or(0, Vec::len)
}

#[cfg(test)]
mod tests {
    use super::{ServiceLimitError, ServiceSizes};

    #[test]
    fn the_largest_services_of_a_full_namespace_or_cluster_are_rejected() {
        let large = ["a/1", "a/2", "a/3", "b/1", "b/2", "c/1"].map(|key| (key.into(), Ok(240_000)));
        let mut sizes = ServiceSizes(large.into());
        sizes.0.insert("z/modest".into(), Ok(30_000));
        let rejected = [
            ("a/3".into(), ServiceLimitError::NamespaceFull),
            ("c/1".into(), ServiceLimitError::ClusterFull),
        ];
        assert_eq!(sizes.rejected(), rejected.into());
    }
}
