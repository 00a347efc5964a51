//! What the taints of a node mean for scheduling a pod.

use k8s_openapi::api::core::v1::{Taint, Toleration};
use kuberules::toleration::tolerates;

pub const NO_SCHEDULE: &str = "NoSchedule";
pub const NO_EXECUTE: &str = "NoExecute";
pub const PREFER_NO_SCHEDULE: &str = "PreferNoSchedule";
/// A cordoned node counts as having this taint.
pub const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

/// The tolerations of a pod.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Tolerations {
    all: Vec<Toleration>,
    /// Whether the pod may be scheduled to a cordoned node.
    pub(crate) ignores_cordon: bool,
}

impl Tolerations {
    pub fn compile(tolerations: &[Toleration]) -> Self {
        let cordon = Taint {
            key: UNSCHEDULABLE.to_owned(),
            effect: NO_SCHEDULE.to_owned(),
            ..Taint::default()
        };
        Self {
            all: tolerations.to_vec(),
            ignores_cordon: tolerations
                .iter()
                .any(|toleration| tolerates(toleration, &cordon)),
        }
    }

    pub(crate) fn size(&self) -> usize {
        self.all.len()
    }

    /// The first taint that keeps a pod off a node.
    pub fn untolerated<'a>(&self, taints: &'a [Taint]) -> Option<&'a Taint> {
        let repels = |taint: &Taint| taint.effect == NO_SCHEDULE || taint.effect == NO_EXECUTE;
        taints.iter().find(|taint| repels(taint) && !self.tolerate(taint))
    }

    /// The number of `PreferNoSchedule` taints that aren't tolerated.
    pub fn disliked(&self, taints: &[Taint]) -> usize {
        let preferences = taints.iter().filter(|taint| taint.effect == PREFER_NO_SCHEDULE);
        preferences.filter(|taint| !self.tolerate(taint)).count()
    }

    fn tolerate(&self, taint: &Taint) -> bool {
        self.all.iter().any(|toleration| tolerates(toleration, taint))
    }
}

#[cfg(test)]
mod tests {
    use super::Tolerations;
    use serde_json::json;

    #[test]
    fn tolerations_match_taints_as_upstream_does() {
        let taint = [
            serde_json::from_value(json!({"key": "k", "value": "v", "effect": "NoSchedule"}))
                .expect("a taint"),
        ];
        for (tolerations, tolerated) in [
            (json!([]), false),
            (json!([{"operator": "Exists"}]), true),
            (json!([{"key": "k", "operator": "Exists"}]), true),
            (json!([{"key": "k", "value": "v"}]), true),
            (json!([{"key": "k", "value": "w"}]), false),
            (
                json!([{"key": "k", "operator": "Exists", "effect": "NoExecute"}]),
                false,
            ),
        ] {
            let parsed: Vec<_> = serde_json::from_value(tolerations.clone()).expect("tolerations");
            let compiled = Tolerations::compile(&parsed);
            assert_eq!(compiled.untolerated(&taint).is_none(), tolerated, "{tolerations}");
        }
    }
}
