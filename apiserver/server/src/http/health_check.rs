//! Recognizes health checks, which are answered even if the audit log or the store fails.

use apiserver_core::RequestInfo;

/// Whether the request reads a health endpoint, or one of its checks.
pub(crate) fn is_health_check(info: &RequestInfo) -> bool {
    let endpoint = info.path.split('/').nth(1).unwrap_or_default();
    !info.is_resource_request && info.verb == "get" && matches!(endpoint, "healthz" | "livez" | "readyz")
}
