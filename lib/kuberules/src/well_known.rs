//! Labels and annotations that one component writes and others read.
//! Source: `k8s.io/api/core/v1` and `k8s.io/api/resource/v1` (1.36).

/// The label of the Endpoints and EndpointSlices of headless Services.
pub const HEADLESS: &str = "service.kubernetes.io/headless";
/// The annotation of a ResourceClaim that was generated from a template. It names the entry in the pod's
/// `spec.resourceClaims` that the claim is for.
pub const POD_CLAIM_NAME: &str = "resource.kubernetes.io/pod-claim-name";
/// Trireme's annotation of a pod whose predecessor still exists, and may work. Such a pod preempts no other.
pub const EARLY_REPLACEMENT: &str = "trireme.io/early-replacement";
/// The annotation of a Service that stands for `spec.loadBalancerSourceRanges`, with commas between the ranges.
pub const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// Trireme's annotation of a CronJob, with the time of the last change of its schedule or its time zone.
pub const SCHEDULE_CHANGED: &str = "trireme.io/schedule-changed";
