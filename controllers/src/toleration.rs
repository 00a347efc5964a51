//! Matches tolerations against node taints.

use k8s_openapi::api::core::v1::{Taint, Toleration};

/// Whether the toleration matches the taint. Source: `v1.Toleration.ToleratesTaint` (1.36).
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let (effect, key) = (text(&toleration.effect), text(&toleration.key));
    if (!effect.is_empty() && effect != taint.effect) || (!key.is_empty() && key != taint.key) {
        return false;
    }
    match toleration.operator.as_deref().unwrap_or_default() {
        "" | "Equal" => text(&toleration.value) == text(&taint.value) && !key.is_empty(),
        "Exists" => true,
        _ => false,
    }
}
