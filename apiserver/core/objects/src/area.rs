//! The areas of the built-in API. Defaults, strategies and validation each have one dispatch file per area.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Area {
    /// Pods, and the kinds that create, scale and protect them.
    Workloads,
    /// CRDs, APIServices, webhook configurations and admission policies.
    Extensions,
    /// All other kinds, such as those for networking, storage, configuration and access control.
    Infrastructure,
}

impl Area {
    pub fn for_resource(group: &str, plural: &str) -> Self {
        match (group, plural) {
            ("", "pods" | "podtemplates" | "replicationcontrollers")
            | ("apps" | "batch" | "autoscaling" | "policy", _) => Self::Workloads,
            ("apiextensions.k8s.io" | "apiregistration.k8s.io" | "admissionregistration.k8s.io", _) => {
                Self::Extensions
            }
            _ => Self::Infrastructure,
        }
    }
}
