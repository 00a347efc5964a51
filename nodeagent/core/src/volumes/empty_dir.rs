//! What an `emptyDir` is stored in. Follows kubelet `pkg/volume/emptydir` (1.36).

use super::VolumeError;
use k8s_openapi::api::core::v1::EmptyDirVolumeSource;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use nodeagent_pod_core::{EnvironmentSources, PodModel, cgroup_resources};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Medium {
    /// Eviction enforces the `sizeLimit`.
    Disk,
    Memory {
        size_bytes: Option<i64>,
    },
    /// The pod's cgroup limits the size.
    HugePages {
        page_bytes: i64,
    },
}

pub(super) fn medium(
    model: &PodModel,
    source: &EmptyDirVolumeSource,
    sources: &EnvironmentSources,
) -> Result<Medium, VolumeError> {
    match source.medium.as_deref().unwrap_or_default() {
        "" => Ok(Medium::Disk),
        "Memory" => Ok(memory(model, source.size_limit.as_ref(), sources)),
        medium if medium == "HugePages" || medium.starts_with("HugePages-") => huge_pages(model, medium),
        medium => Err(VolumeError::UnknownMedium(medium.to_owned())),
    }
}

pub(super) fn memory(
    model: &PodModel,
    size_limit: Option<&Quantity>,
    sources: &EnvironmentSources,
) -> Medium {
    let stated = [size_limit, sources.allocatable.get("memory")];
    let limits = stated
        .into_iter()
        .flatten()
        .map(|limit| quantity::whole(&limit.0));
    let limits = limits.chain([cgroup_resources(&model.allocated).memory_limit_bytes]);
    let size_bytes = limits.filter(|bytes| *bytes > 0).min();
    Medium::Memory { size_bytes }
}

fn huge_pages(model: &PodModel, medium: &str) -> Result<Medium, VolumeError> {
    let wanted = medium.strip_prefix("HugePages-").map(quantity::whole);
    let container_resources = model.containers.iter().filter_map(|c| c.spec.resources.as_ref());
    let mut found = None;
    for resources in container_resources.chain(model.own_resources()) {
        // The requests of a static pod may not have been defaulted from its limits.
        for (name, _) in resources.requests.iter().chain(&resources.limits).flatten() {
            if let Some(size) = name.strip_prefix("hugepages-").map(quantity::whole)
                && wanted.is_none_or(|wanted| wanted == size)
                && found.replace(size).is_some_and(|other| other != size)
            {
                return Err(VolumeError::SeveralPageSizes);
            }
        }
    }
    let page_bytes = found.ok_or_else(|| VolumeError::NoHugePages(medium.to_owned()))?;
    Ok(Medium::HugePages { page_bytes })
}

#[cfg(test)]
mod tests {
    use super::{EnvironmentSources, Medium, PodModel, VolumeError};
    use serde_json::{Value, from_value, json};
    use std::sync::Arc;

    fn medium(source: Value, limits: &[Value]) -> Result<Medium, VolumeError> {
        let container = |limits| json!({"name": "c", "resources": {"limits": limits}});
        let pod = json!({"spec": {"containers": limits.iter().map(container).collect::<Vec<_>>()}});
        let sources = EnvironmentSources {
            allocatable: from_value(json!({"memory": "1Gi"})).unwrap(),
            ..EnvironmentSources::default()
        };
        let model = PodModel::new(Arc::new(from_value(pod).unwrap()));
        super::medium(&model, &from_value(source).unwrap(), &sources)
    }

    #[test]
    fn a_volume_in_memory_has_the_least_of_its_own_the_pods_and_the_nodes_limit() {
        let limited = || json!({"memory": "32Mi"});
        for (size_limit, other, mebibytes) in [
            ("0", limited(), 64),
            ("10Mi", limited(), 10),
            ("100Mi", limited(), 64),
            ("2Gi", json!({}), 1024),
        ] {
            let source = json!({"medium": "Memory", "sizeLimit": size_limit});
            let size_bytes = Some(mebibytes << 20);
            assert_eq!(
                medium(source, &[limited(), other]),
                Ok(Medium::Memory { size_bytes })
            );
        }
    }

    #[test]
    fn huge_pages_have_a_size_that_the_pod_requests() {
        let both = [json!({"hugepages-2Mi": "4Mi"}), json!({"hugepages-1Gi": "1Gi"})];
        let of = |name: &str, limits: &[Value]| medium(json!({"medium": name}), limits);
        let pages = |page_bytes| Ok(Medium::HugePages { page_bytes });
        assert_eq!(of("HugePages", &both[..1]), pages(2 << 20));
        assert_eq!(of("HugePages-1024Mi", &both), pages(1 << 30));
        assert_eq!(of("HugePages", &both), Err(VolumeError::SeveralPageSizes));
        std::assert_matches!(of("HugePages-1Gi", &both[..1]), Err(VolumeError::NoHugePages(_)));
        std::assert_matches!(of("memory", &both), Err(VolumeError::UnknownMedium(_)));
    }
}
