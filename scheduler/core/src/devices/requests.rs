//! The requests of a claim, with their device classes resolved.

use k8s_openapi::api::resource::v1::{
    AllocationResult, CapacityRequirements, DeviceClass, DeviceConstraint, DeviceRequest, DeviceSelector,
    DeviceToleration, ResourceClaim,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The score of the first alternative in a `firstAvailable` list (`FirstAvailableDeviceRequestMaxSize`).
const MAX_PREFERRED: usize = 8;

/// A claim that isn't allocated yet.
#[derive(Debug)]
pub(super) struct PendingClaim<'a> {
    /// The claim's `namespace/name`.
    pub(super) key: String,
    pub(super) claim: &'a ResourceClaim,
    pub(super) requests: Vec<Request<'a>>,
}

/// A device request with its alternatives in order of preference. Most requests have only one.
#[derive(Debug)]
pub(super) struct Request<'a> {
    pub(super) options: Vec<Alternative<'a>>,
}

#[derive(Debug)]
pub(super) struct Alternative<'a> {
    /// The name in allocation results: `gpu`, or `gpu/large` for a subrequest.
    pub(super) name: String,
    pub(super) class: &'a DeviceClass,
    selectors: &'a [DeviceSelector],
    pub(super) amount: Amount,
    pub(super) admin: bool,
    pub(super) tolerations: &'a [DeviceToleration],
    pub(super) capacity: Option<&'a CapacityRequirements>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Amount {
    /// Every device that the selectors select.
    All,
    Exactly(usize),
}

/// Why a request of a claim can't be allocated on any node.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("request {request}: device class {class} does not exist")]
    MissingClass { request: String, class: String },
    #[error("claim {key}, request {request}: unsupported count mode {mode}")]
    UnknownMode {
        key: String,
        request: String,
        mode: String,
    },
    #[error("resource claim {key}, request {request}: unknown request type")]
    UnknownType { key: String, request: String },
}

impl<'a> PendingClaim<'a> {
    /// # Errors
    /// Fails if a request names a missing device class, or has an unknown type or allocation mode.
    pub(super) fn new(
        key: String,
        claim: &'a ResourceClaim,
        classes: &'a BTreeMap<String, Arc<DeviceClass>>,
    ) -> Result<Self, RequestError> {
        let requests = requests(claim).map(|request| {
            let options = options(request).map(|option| {
                let Some(class) = classes.get(option.class) else {
                    return Err(RequestError::MissingClass {
                        request: option.name,
                        class: option.class.to_owned(),
                    });
                };
                let amount = match option.mode {
                    Some("All") => Amount::All,
                    None | Some("ExactCount") => {
                        let count = usize::try_from(option.count.unwrap_or(1)).unwrap_or(usize::MAX);
                        Amount::Exactly(count)
                    }
                    Some(mode) => {
                        return Err(RequestError::UnknownMode {
                            key: key.clone(),
                            request: option.name,
                            mode: mode.to_owned(),
                        });
                    }
                };
                Ok(Alternative {
                    name: option.name,
                    class,
                    selectors: option.selectors,
                    amount,
                    admin: option.admin,
                    tolerations: option.tolerations,
                    capacity: option.capacity,
                })
            });
            let options: Vec<Alternative<'_>> = options.collect::<Result<_, _>>()?;
            if options.is_empty() {
                return Err(RequestError::UnknownType {
                    key: key.clone(),
                    request: request.name.clone(),
                });
            }
            Ok(Request { options })
        });
        Ok(Self {
            requests: requests.collect::<Result<_, _>>()?,
            claim,
            key,
        })
    }

    pub(super) fn constraints(&self) -> &'a [DeviceConstraint] {
        let devices = self.claim.spec.devices.as_ref();
        let constraints = devices.and_then(|devices| devices.constraints.as_deref());
        constraints.unwrap_or_default()
    }

    pub(super) fn has_preferences(&self) -> bool {
        self.requests.iter().any(|request| request.options.len() > 1)
    }

    pub(super) fn score(&self, allocation: &AllocationResult) -> i64 {
        let results = allocation
            .devices
            .iter()
            .flat_map(|devices| devices.results.iter().flatten());
        let taken: Vec<&str> = results.map(|result| result.request.as_str()).collect();
        let ranks = self.requests.iter().filter_map(|request| {
            let options = request.options.iter().filter(|option| option.name.contains('/'));
            let rank = options
                .enumerate()
                .find(|(_, option)| taken.contains(&option.name.as_str()));
            rank.map(|(rank, _)| i64::try_from(MAX_PREFERRED.saturating_sub(rank)).unwrap_or(0))
        });
        ranks.sum()
    }
}

impl<'a> Alternative<'a> {
    /// Returns the CEL selectors of the device class, then those of the request. For error messages, each
    /// selector comes with its index and, if it belongs to the class, with that class.
    pub(super) fn selectors(&self) -> impl Iterator<Item = (Option<&'a DeviceClass>, usize, &'a str)> {
        let class = self.class;
        let class_selectors = class.spec.selectors.iter().flatten().enumerate();
        let class_selectors = class_selectors.map(move |(index, selector)| (Some(class), index, selector));
        let own = self.selectors.iter().enumerate();
        let own = own.map(|(index, selector)| (None, index, selector));
        // A selector without a CEL expression has a type from a later Kubernetes release. It selects nothing.
        class_selectors.chain(own).map(|(class, index, selector)| {
            let expression = selector.cel.as_ref().map(|cel| cel.expression.as_str());
            (class, index, expression.unwrap_or("false"))
        })
    }
}

/// The name of a subrequest's parent request: `gpu` for `gpu/large`.
pub(super) fn base(request: &str) -> &str {
    request.split_once('/').map_or(request, |(base, _)| base)
}

/// All CEL expressions of the claim's requests and their device classes.
pub(super) fn expressions<'a>(
    claim: &'a ResourceClaim,
    classes: &'a BTreeMap<String, Arc<DeviceClass>>,
) -> impl Iterator<Item = &'a str> {
    requests(claim).flat_map(options).flat_map(|option| {
        let class = classes.get(option.class);
        let class_selectors = class
            .into_iter()
            .flat_map(|class| class.spec.selectors.iter().flatten());
        let all = class_selectors.chain(option.selectors);
        all.map(|selector| {
            let cel = selector.cel.as_ref();
            cel.map_or("false", |cel| cel.expression.as_str())
        })
    })
}

fn requests(claim: &ResourceClaim) -> impl Iterator<Item = &DeviceRequest> {
    let devices = claim.spec.devices.iter();
    devices.flat_map(|devices| devices.requests.iter().flatten())
}

/// The fields that an exact request and a subrequest have in common.
struct RequestFields<'a> {
    name: String,
    class: &'a str,
    mode: Option<&'a str>,
    count: Option<i64>,
    selectors: &'a [DeviceSelector],
    admin: bool,
    tolerations: &'a [DeviceToleration],
    capacity: Option<&'a CapacityRequirements>,
}

fn options(request: &DeviceRequest) -> impl Iterator<Item = RequestFields<'_>> {
    let exact = request.exactly.iter().map(|exact| RequestFields {
        name: request.name.clone(),
        class: &exact.device_class_name,
        mode: exact.allocation_mode.as_deref(),
        count: exact.count,
        selectors: exact.selectors.as_deref().unwrap_or_default(),
        admin: exact.admin_access == Some(true),
        tolerations: exact.tolerations.as_deref().unwrap_or_default(),
        capacity: exact.capacity.as_ref(),
    });
    let alternatives = request.first_available.iter().flatten();
    exact.chain(alternatives.map(|one| RequestFields {
        name: format!("{}/{}", request.name, one.name),
        class: &one.device_class_name,
        mode: one.allocation_mode.as_deref(),
        count: one.count,
        selectors: one.selectors.as_deref().unwrap_or_default(),
        admin: false,
        tolerations: one.tolerations.as_deref().unwrap_or_default(),
        capacity: one.capacity.as_ref(),
    }))
}
